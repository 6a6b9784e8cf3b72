package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Events are printed as JSON, one per line.
func TestServeEvents(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	e := &cli.Env{Stdout: &out, Stderr: &out}
	node, err := skiff.New("/ip4/127.0.0.1/tcp/9490", skiff.Options{Dir: filepath.Join(t.TempDir(), "missing", "\x00")})
	require.NoError(t, err)

	events := node.Subscribe(eventBuffer)
	if err := node.Start(t.Context()); err == nil {
		t.Fatal("a directory without a possible name")
	}
	printEvents(e, events)

	var kinds []string
	for line := range strings.Lines(out.String()) {
		var event struct{ Event, Node, Time string }
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if _, err := time.Parse(time.RFC3339Nano, event.Time); err != nil || event.Node != node.Address() {
			t.Errorf("got %q, want an RFC 3339 time and the node %s", line, node.Address())
		}
		kinds = append(kinds, event.Event)
	}
	if len(kinds) == 0 || kinds[len(kinds)-1] != "stopped" {
		t.Errorf(`got the events %q, want "stopped" as the last`, kinds)
	}

	out.Reset()
	cause := errors.New("disk on fire")
	for _, event := range []skiff.Event{skiff.Warning{Err: cause}, skiff.PeerFailed{Peer: "b", Err: cause}, skiff.Damaged{Err: cause}} {
		out.Reset()
		require.NoError(t, PrintEvent(&out, event))
		if got := out.String(); !strings.Contains(got, `"Err":"disk on fire"`) ||
			!strings.Contains(got, fmt.Sprintf(`"Event":%q`, event.Kind())) {
			t.Errorf("got %s, want the event %q with the error %q", got, event.Kind(), cause)
		}
	}
}
