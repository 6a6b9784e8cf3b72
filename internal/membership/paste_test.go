package membership

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/shelltest"
)

// The address of a Unix socket can contain any printable character.
func TestHintsAreSafeToPaste(t *testing.T) {
	for _, name := range shelltest.HostileNames {
		addr := "/unix/run/" + name
		var s waitState
		s.Self.Address = addr
		shelltest.WantWords(t, s.oldNodeHint(addr).Error(), `--node (.*)\)`, addr)
		s.Self.Voters = []string{addr}
		shelltest.WantWords(t, s.oldNodeHint(addr).Error(), `Join \(--join (.*)\), which`, addr)
		shelltest.WantWords(t, s.oldNodeHint(addr).Error(), `join it \(--join (.*)\)`, addr)
	}
}
