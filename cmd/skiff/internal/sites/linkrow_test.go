package sites

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/link"
)

// The state of a link names flags, not Go options.
func TestStateOfLinkNamesFlags(t *testing.T) {
	if r := linkRowOf(link.PartnerStatus{Error: (&link.PlanError{}).Error()}); !strings.Contains(r.State, "--accept") ||
		strings.Contains(r.State, "Options") {
		t.Errorf("the state is %q, want it to name --accept, not Options", r.State)
	}
}

// The state of a link names a waiting hot key, and its direction.
func TestStateOfLinkNamesHotKey(t *testing.T) {
	waiting := link.Progress{Waiting: 2, Hot: &link.HotKey{Key: []byte("stock/lamp")}}
	for direction, status := range map[string]link.Status{"sent": {A: waiting}, "received": {B: waiting}} {
		r := linkRowOf(link.PartnerStatus{Status: status, At: time.Now()})
		if r.Waiting != 2 || !strings.Contains(r.State, `"stock/lamp"`) || !strings.HasSuffix(r.State, direction) {
			t.Errorf("%s: the row is %+v, want 2 waiting keys, the hot key and its direction", direction, r)
		}
	}
}
