package session

import (
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A command of a few kilobytes can fence thousands of writes in a session that is already full. If each
// fence trimmed the session, the command would hold up every member for many seconds. Each trimming
// allocates per outcome, so allocations measure that without a clock.
func TestFencesTrimAFullSessionOnce(t *testing.T) {
	const session = 2
	secret := command.Proof{1}
	for name, proofOf := range map[string]func(seq uint64) command.Proof{
		"writes":  func(uint64) command.Proof { return secret },
		"retries": func(seq uint64) command.Proof { return secret.ForWrite(session, seq) },
	} {
		t.Run(name, func(t *testing.T) {
			m := orderedMachine(t)
			m.result(t, session, command.EncodeRegister(secret))

			var seq uint64
			fenceMore := func() {
				writes := make([]abandonedWrite, command.MaxAbandoned)
				for i := range writes {
					seq += 2 // consecutive writes would share an outcome
					writes[i] = abandonedWrite{session: session, seq: seq, proof: proofOf(seq)}
				}
				noWrites := command.EncodeWrites(0, command.Proof{}, 0, 0, nil, nil)
				m.result(t, m.Applied()+1, fences{list: bySession(writes)}.addTo(noWrites))
			}
			for range command.MaxRemembered/command.MaxAbandoned - 1 {
				fenceMore()
			}

			// The warm-up run fills the session.
			if got, most := testing.AllocsPerRun(1, fenceMore), 20.0*command.MaxRemembered; got > most {
				t.Errorf("got %.0f allocations, want at most %.0f", got, most)
			}

			stored, err := m.Store().Session(session)
			require.NoError(t, err)
			s, err := command.DecodeSession(stored)
			require.NoError(t, err)
			for seq, want := range map[uint64]command.Status{2: command.StatusForgotten, seq: command.StatusFenced} {
				if o, _ := s.Lookup(command.Span{First: seq, Count: 1}); o.Status != want {
					t.Errorf("write %d has the status %d, want %d", seq, o.Status, want)
				}
			}
		})
	}
}
