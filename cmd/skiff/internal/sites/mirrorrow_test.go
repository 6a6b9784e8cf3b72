package sites

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// A mirror's status stores its error as text, which the commands of 0.19.0 search. The text
// of ErrNoSpace is therefore a stored format, and must not change.
func TestStoredNoSpaceText(t *testing.T) {
	const released = "not enough disk space"
	if got := skiff.ErrNoSpace.Error(); got != released {
		t.Errorf("ErrNoSpace: got %q, want %q", got, released)
	}
	for trouble, want := range map[error]string{skiff.ErrNoSpace: "stopped", skiff.ErrNoLeader: "following"} {
		if got := mirrorRowOf(mirror.Status{Current: time.Now(), Trouble: trouble}).State; got != want {
			t.Errorf("state after %q: got %q, want %q", trouble, got, want)
		}
	}
}
