package sites

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// A full target stops a mirror, and an election does not.
func TestStateAfterTrouble(t *testing.T) {
	for trouble, want := range map[error]string{skiff.ErrNoSpace: "stopped", skiff.ErrNoLeader: "following"} {
		if got := mirrorRowOf(mirror.Status{Current: time.Now(), Trouble: trouble}).State; got != want {
			t.Errorf("state after %q: got %q, want %q", trouble, got, want)
		}
	}
}
