//go:build unix

package storage

import (
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/descriptors/exhaust"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// If the process is out of file descriptors, a store that needs a new file waits. That does not
// count as a disk failure.
func TestOutOfDescriptors(t *testing.T) { // not parallel: the limit affects the whole process
	testmode.OnlyFull(t)
	s, err := openDir(t.TempDir(), &opt.Options{WriteBuffer: 64 << 10})
	require.NoError(t, err)
	defer s.Close()
	s.OnFailure(func(err error) { t.Errorf("the state has failed: %v", err) })
	exhaust.For(t, 100*time.Millisecond)
	for i := range uint64(100) {
		var b Batch
		b.Put(fmt.Append(nil, "k", i), make([]byte, 10<<10), i+1)
		require.NoError(t, b.SetApplied(Position{Index: i + 1, Term: 1}))
		require.NoError(t, s.Write(&b))
	}
	require.NoError(t, s.Mark(Marker{Index: 100, Term: 1, Applied: 100}))
}
