package access_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A Kubernetes Secret that is made from a file keeps the file's newline.
func TestTokenWithNewline(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, readsAll)
		token, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "app")
		require.NoError(t, err)
		db, err := skiff.Dial(t.Context(), c.Addrs, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       &skiff.TLS{CAFile: ca.CaFile},
			Token:     token + "\n",
		})
		require.NoError(t, err)
		defer db.Close()
		clustertest.WantAbsent(t, db, "k")
		_, err = db.AsToken(t.Context(), token+"\r\n")
		require.NoError(t, err)
	})
}

// lockedLog collects a node's log.
type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

// count waits for the node's queue of log records, and returns how often the log has a text.
func (l *lockedLog) count(text string) int {
	time.Sleep(time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}
