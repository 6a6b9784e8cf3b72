package console

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/shelltest"
)

func TestReplaceCommandIsSafeToPaste(t *testing.T) {
	for _, name := range shelltest.HostileNames {
		var lost member
		lost.Address = "/unix/run/" + name
		shelltest.WantWords(t, replaceCommand(&lost), `skiff leave (.*)`, lost.Address)
	}
}
