package command_test

import (
	"encoding/hex"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// All replicas must accept the same proofs, and tokens that were stored must stay valid.
func TestGoldenProof(t *testing.T) {
	p := secret.ForWrite(70000, 3)
	if got, want := hex.EncodeToString(p[:]), "2d3cf4fd32c8145a6f3feed57b35dd07"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestProofIsForOneWrite(t *testing.T) {
	p := secret.ForWrite(7, 3)
	if !p.Equal(secret.ForWrite(7, 3)) {
		t.Error("the same write has another proof")
	}
	other := secret
	other[15]++
	for name, q := range map[string]command.Proof{
		"the secret":          secret,
		"another number":      secret.ForWrite(7, 4),
		"another session":     secret.ForWrite(8, 3),
		"the two exchanged":   secret.ForWrite(3, 7),
		"another secret":      other.ForWrite(7, 3),
		"no proof":            {},
		"derived from itself": p.ForWrite(7, 3),
	} {
		if p.Equal(q) {
			t.Errorf("%s: got an equal proof, want a different one", name)
		}
	}
}
