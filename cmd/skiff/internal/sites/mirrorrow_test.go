package sites

import (
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// A mirror's status stores its error as text, which the commands of other versions search. The text
// of ErrNoSpace is therefore a stored format, and must not change.
func TestStoredNoSpaceText(t *testing.T) {
	const released = "not enough disk space"
	if got := skiff.ErrNoSpace.Error(); got != released {
		t.Errorf("ErrNoSpace: got %q, want %q", got, released)
	}
	for stored, want := range map[string]string{"write: " + released: "stopped", "write: no leader": "following"} {
		if got := mirrorRowOf(mirror.Status{Current: time.Now(), Trouble: errors.New(stored)}).State; got != want {
			t.Errorf("state after %q: got %q, want %q", stored, got, want)
		}
	}
}
