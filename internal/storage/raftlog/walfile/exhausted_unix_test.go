//go:build unix

package walfile

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/descriptors/exhaust"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// If the process is out of file descriptors, a log that needs a new segment waits.
func TestOutOfDescriptors(t *testing.T) { // not parallel: the limit affects the whole process
	log, err := open(t.TempDir(), false)
	require.NoError(t, err)
	defer log.close(t)
	exhaust.For(t, 100*time.Millisecond)
	for i := range uint64(50) {
		if err := log.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, 5<<10)}); err != nil {
			t.Fatalf("entry %d: %v", i+1, err)
		}
	}
	require.NoError(t, log.DeleteRange(1, 40))
}
