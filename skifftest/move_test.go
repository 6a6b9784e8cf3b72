package skifftest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

const spare = siteSize - 1

// onSite runs a scenario, after which all members must keep serving.
func onSite(t *testing.T, voters int, seed uint64, scenario func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, voters, seed, func(*skiff.Options) {})
		require.NoError(t, s.DB(0).Put([]byte("k"), []byte("v"), nil))
		scenario(t, s)
		s.settle()
		time.Sleep(time.Second)
		s.wantNoneStopped()
	})
}

func TestPowerLossAfterMove(t *testing.T) {
	t.Parallel()
	for _, voters := range []int{1, 3} {
		for seed := range uint64(4) { // decides how much unsynced data is lost
			onSite(t, voters, seed+1, func(_ *testing.T, s *site) {
				moved := (s.WaitLeader() + 1) % voters
				s.Stop(moved)
				s.move(moved, spare)
				s.settle()
				time.Sleep(time.Second)
				s.Kill(spare)
			})
		}
	}
}

// For example, the new machine was first started without its volume.
func TestMoveToAddressUsedMeanwhile(t *testing.T) {
	t.Parallel()
	onSite(t, 3, 1, func(_ *testing.T, s *site) {
		s.Stop(2)
		s.join(spare, true)
		s.awaitRoles()
		s.leave(spare)
		s.move(2, spare)
	})
}

// A member that was down during a move knows only the former member at the leader's address.
func TestFollowMovedLeader(t *testing.T) {
	t.Parallel()
	onSite(t, 5, 1, func(t *testing.T, s *site) {
		s.join(spare, true)
		s.settle()
		s.Stop(spare)
		s.leave(spare)
		s.settle()
		s.Stop(4)
		s.Stop(3)
		s.move(4, spare)
		s.awaitRoles()
		time.Sleep(time.Second)
		require.NoError(t, s.Node(spare).TransferLeadership(t.Context(), s.Address(spare)))
	})
}
