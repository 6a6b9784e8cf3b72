package skiffprom

import (
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/mirror"
)

func TestMirrors(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	if metrics := gather(t, NewMirrors(node.DB())); len(metrics) != 0 {
		t.Errorf("without mirrors: got %v, want no metrics", metrics)
	}

	m := mirror.Stored{Name: "berlin", Nodes: []string{"/ip4/127.0.0.1/tcp/1"}, Into: []byte("berlin/"), Paused: true}
	require.NoError(t, mirror.Add(t.Context(), node.DB(), m))
	for _, into := range []string{"\xff/", "\xfe/"} { // two different prefixes that are invalid UTF-8
		require.NoError(t, mirror.Add(t.Context(), node.DB(), mirror.Stored{
			Name:   fmt.Sprintf("%x", into),
			Nodes:  m.Nodes,
			Into:   []byte(into),
			Paused: true,
		}))
	}

	metrics := gather(t, NewMirrors(node.DB()))
	for _, into := range []string{`"\xff/"`, `"\xfe/"`} {
		if metrics["skiff_mirror_up "+into] == nil {
			t.Errorf("a mirror into %s has no metrics: %v", into, metrics)
		}
	}
	if up := metrics["skiff_mirror_up berlin/"]; up == nil || value(up) != 0 {
		t.Errorf("a mirror that does not run: got %v, want skiff_mirror_up to be 0", metrics)
	}
}
