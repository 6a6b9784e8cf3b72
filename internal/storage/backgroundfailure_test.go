package storage_test

import (
	"errors"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// The first failed background write of goleveldb is reported, and no write follows it. Otherwise
// goleveldb would block writers and retry until it succeeds, and that success would not prove that
// the data is durable.
func TestBackgroundFailureIsReported(t *testing.T) {
	for _, test := range []struct {
		name        string
		spoil, mend func(*simdisk.Disk)
		want        error
	}{
		{"full", (*simdisk.Disk).Fill, (*simdisk.Disk).Free, syscall.ENOSPC},
		{
			"syncs fail",
			func(d *simdisk.Disk) { d.Fail(simdisk.Sync, syscall.EIO) },
			func(d *simdisk.Disk) { d.Fail(simdisk.Sync, nil) },
			syscall.EIO,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := simdisk.New(1)
			v, err := d.Open("/ip4/10.0.0.1/tcp/9490", "bolt")
			require.NoError(t, err)
			root, err := v.State()
			require.NoError(t, err)
			s, err := storage.Open(root, "state-a", nil)
			require.NoError(t, err)
			put := func(key string) error {
				var b storage.Batch
				b.Put([]byte(key), []byte("v"), 1)
				return s.Write(&b)
			}
			require.NoError(t, put("a"))

			told := make(chan error, 2)
			s.OnFailure(func(err error) { told <- err })
			test.spoil(d)
			if err := s.CompactRange(util.Range{}); !errors.Is(err, test.want) {
				t.Errorf("compaction: %v, want %v", err, test.want)
			}
			if err := <-told; !errors.Is(err, test.want) {
				t.Errorf("reported %v, want %v", err, test.want)
			}

			test.mend(d)
			if err := put("b"); !errors.Is(err, test.want) {
				t.Errorf("a write after that: %v, want the error of before", err)
			}

			again := make(chan error, 1)
			s.OnFailure(func(err error) { again <- err })
			if err := <-again; !errors.Is(err, test.want) {
				t.Errorf("a callback that was set later got %v, want %v", err, test.want)
			}
			if len(told) > 0 {
				t.Error("the failure was reported twice")
			}
			_ = s.Close() // its error was already checked

			s, err = storage.Open(root, "state-a", nil)
			require.NoError(t, err)
			if _, _, err := s.Get([]byte("a"), nil); err != nil {
				t.Errorf("read of an earlier write after reopening: %v", err)
			}
			require.NoError(t, put("b"))
			require.NoError(t, s.Close())
		})
	}
}
