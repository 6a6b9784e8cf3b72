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

func TestConflictsInJSON(t *testing.T) {
	for _, test := range []struct {
		key  string
		lost link.Version
		want string
	}{
		{key: "k", lost: link.Version{Value: []byte("v")}, want: `{"key":"k","lost":"v",`},
		{key: "", lost: link.Version{}, want: `{"key":"","lost":"",`},
		{key: "k", lost: link.Version{Deleted: true}, want: `{"key":"k","lost":null,`},
		{key: "\xff", lost: link.Version{Value: []byte("\xfe")}, want: `{"key_b64":"/w==","lost_b64":"/g==",`},
	} {
		var out strings.Builder
		err := printLost(&out, "jsonl", link.Lost{Key: []byte(test.key), Lost: test.lost})
		if err != nil || !strings.HasPrefix(out.String(), test.want+`"written"`) {
			t.Errorf("got %q, %v; want it to begin with %s", out.String(), err, test.want)
		}
	}
}

func TestStateOfLinkSaysWhyItIsPaused(t *testing.T) {
	r := linkRowOf(link.PartnerStatus{Paused: true, PauseReason: "this cluster was recovered"})
	if want := "paused: this cluster was recovered"; r.State != want {
		t.Errorf("the state is %q, want %q", r.State, want)
	}
}
