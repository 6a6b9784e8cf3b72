package statemachine

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// At the same feature level, all versions of Skiff must compute the same state from the same log,
// bit for bit. If this test fails, do not update the hex: the change needs a new feature level (see
// command.SupportedLevels).
func TestGoldenState(t *testing.T) {
	m := freshMachine(t)
	write := func(index, seq uint64, w command.Write) Entry { return writeEntry(index, 3, seq, seq, w) }
	log := []Entry{
		membershipEntry(1, "a*"),
		entry(2, command.EncodeInit([]byte("0123456789abcdef"))),
		stamped(registerEntry(3), 1_700_000_000*microsPerSecond),
		admitEntry(4, "a", 1),
		stamped(write(5, 1, ops(putOp("\x01k", "v"))), 1_700_000_001*microsPerSecond),
		write(6, 2, command.Write{Conditions: []command.Condition{unchanged(first, end, 5)}, Ops: []command.Op{putOp("\x01l", "w")}}),
		write(7, 3, command.Write{Conditions: []command.Condition{unchanged(first, end, 6)}, Ops: []command.Op{putOp("\x02\x01em", "x")}}),
		write(8, 4, command.Write{
			Ops: []command.Op{{Kind: command.OpAppend, Key: []byte("\x01q"), Value: []byte("y")}, deleteOp("\x01l")},
		}),
		resolveEntry(9, 3, 9),
		registerEntry(10),
		endEntry(11, 10),
	}
	log[10].Term = 2
	m.results(t, log...)
	wantState(t, m, `
"\x00admitted/a" 0000000000000000000000000000000100000000000000010000000000000004
"\x00applied" 82a5496e646578cf000000000000000ba45465726dcf0000000000000002
"\x00cluster" 30313233343536373839616263646566
"\x00config" 82a5496e646578cf0000000000000001a444617461c402612a
"\x00noeffect/\x00\x00\x00\x00\x00\x00\x00\x06" 00
"\x00reached" fc5a15201b02cab500060a24182d8240
"\x00recent" 000000000000000600000000000000060000000000000007
"\x00recent/\x00\x00\x00\x00\x00\x00\x00\a" 040201656d
"\x00recent/\x00\x00\x00\x00\x00\x00\x00\b" 160171303030303030303030303030673030303030323002016c
"\x00session/\x00\x00\x00\x00\x00\x00\x00\x03" 09c4100000000000000003000000000000000004909204010001900401030990
"\x00terms" 9183a5496e646578cf000000000000000aa45465726dcf0000000000000001a353756dcf1b9deb7c1d130936
"\x00written/\x00\x00\x00\x00\x00\x00\x00\x00" 000000000000000500060a24182d8240
"\x00written/\x00\x00\x00\x00\x00\x00\x03\xc0" 000000000000000300060a24181e4000
"\x01k" 000000000000000576
"\x01q000000000000g0000020" 000000000000000879
"\x02\x01em" 000000000000000778`)
}

// Like TestGoldenState, for permissions, locations, previous values, the feature level and the
// snapshot marker.
func TestGoldenStateOfSettings(t *testing.T) {
	m := freshMachine(t)
	put := func(index uint64, value string) Entry {
		return writeEntry(index, 1, index, index, ops(putOp("\x01k", value)))
	}
	m.results(t,
		registerEntry(1),
		entry(2, command.EncodeAccess(access.EncodeChanges([]access.Change{
			{Op: access.Grant, Role: "shop", Right: access.Read, Prefix: []byte("\x01order/")},
		}))),
		entry(3, command.EncodeLocation("a", command.Location{Region: "eu", Zone: "b", Standby: true})),
		entry(4, command.EncodePrevious([][]byte{[]byte("\x01")})),
		put(5, "v"), put(6, "w"),
		entry(7, command.EncodeLevel(command.SupportedLevels[1])),
	)
	require.NoError(t, m.Store().Mark(storage.Marker{Index: 7, Term: 1, Applied: 7}))
	wantState(t, m, `
"\x00access" 81a5526f6c65739185a44e616d65a473686f70a45265616491c407016f726465722fa55772697465c0aa41646d696e6973746572c2a6546f6b656e73c0
"\x00applied" 82a5496e646578cf0000000000000007a45465726dcf0000000000000001
"\x00kept" 82a8507265666978657391c40101a553696e6365cf0000000000000004
"\x00level" 82a64e756d626572cf0000000000000002a553696e6365a5302e322e30
"\x00location/a" 83a6526567696f6ea26575a45a6f6e65a162a75374616e646279c3
"\x00marker" 84a5496e646578cf0000000000000007a45465726dcf0000000000000001a74170706c696564cf0000000000000007ad436f6e66696775726174696f6e82a5496e646578cf0000000000000000a444617461c0
"\x00previous/\x00\x00\x00\x00\x00\x00\x00\x06" 00050276
"\x00reached" 1e13b4745854cb220000000000000000
"\x00session/\x00\x00\x00\x00\x00\x00\x00\x01" 06c410000000000000000100000000000000000690910601000090
"\x01k" 000000000000000677`)
}

// wantState compares all pairs of the state with want, which has one per line.
func wantState(t *testing.T, m *machine, want string) {
	t.Helper()
	v, err := m.Store().Snapshot()
	require.NoError(t, err)
	defer v.Release()
	var got strings.Builder
	_, err = v.ChecksumEach(context.Background(), func(key, value []byte) { fmt.Fprintf(&got, "%q %x\n", key, value) })
	require.NoError(t, err)
	if want = strings.TrimPrefix(want, "\n") + "\n"; got.String() != want {
		t.Errorf("the state is\n%s\nwant\n%s", got.String(), want)
	}
}
