package admin

import (
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// fakeState implements State, and records the leader's warnings.
type fakeState struct {
	located  map[string]command.Location
	readmits map[string]uint64 // the log index of the latest admission at an address
	warnings []error
}

func (w *fakeState) Applied() uint64                          { return 0 }
func (w *fakeState) Location(address string) command.Location { return w.located[address] }
func (w *fakeState) Warn(err error, _ string, _ ...any)       { w.warnings = append(w.warnings, err) }

func (w *fakeState) Admitted(address string) (statemachine.Admission, bool) {
	index, known := w.readmits[address]
	return statemachine.Admission{Index: index}, known
}

func serversOf(addrs ...string) (all []raft.Server) {
	for _, a := range addrs {
		all = append(all, raft.Server{ID: raft.ServerID(a), Address: raft.ServerAddress(a)})
	}
	return all
}
