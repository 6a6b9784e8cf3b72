package test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// loopDisk is ext4 in a file. Changing that file damages the medium behind the page cache.
type loopDisk struct{ image, mount string }

func newLoopDisk(t *testing.T) loopDisk {
	d := loopDisk{filepath.Join(t.TempDir(), "image"), t.TempDir()}
	for _, args := range [][]string{{"mkfs.ext4", "-q", d.image, "64M"}, {"mount", "-o", "loop", d.image, d.mount}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Skipf("no loop device: %s: %v: %s", args[0], err, out)
		}
	}
	t.Cleanup(func() { _ = syscall.Unmount(d.mount, 0) })
	return d
}

// zero overwrites each occurrence of text on the medium with zeros.
func (d loopDisk) zero(t *testing.T, text []byte) {
	image, err := os.ReadFile(d.image)
	if err != nil || !bytes.Contains(image, text) {
		t.Fatalf("the text is not on the medium: %v", err)
	}
	f, err := os.OpenFile(d.image, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.Write(bytes.ReplaceAll(image, text, make([]byte, len(text))))
	}
	require.NoError(t, errors.Join(err, f.Close()))
}

// Each check finds a zeroed sector, although the page cache and the block cache have a good copy.
func TestChecksReadTheMedium(t *testing.T) {
	t.Parallel()
	for name, finds := range map[string]func(*testing.T, *skiff.Node, string) bool{
		"scrub": func(t *testing.T, n *skiff.Node, _ string) bool {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for ctx := testmode.Context(t); n.Stats().Damage == "" && ctx.Err() == nil; {
				<-tick.C
			}
			return n.Stats().Damage != ""
		},
		"checksum": func(t *testing.T, n *skiff.Node, _ string) bool {
			_, err := n.Checksum(t.Context())
			return errors.Is(err, skiff.ErrCorrupt)
		},
		"check": func(t *testing.T, n *skiff.Node, dir string) bool {
			_ = n.Stop(t.Context())
			report, err := skiff.Check(t.Context(), dir)
			return err == nil && len(report.Problems) > 0 && report.Problems[0].InState
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk, value := newLoopDisk(t), []byte(strings.Repeat("a value ", 8))
			o := skiff.Options{
				Dir:          filepath.Join(disk.mount, "data"),
				StateOptions: &opt.Options{Compression: opt.NoCompression},
			}
			if name == "scrub" {
				o.ScrubInterval = time.Second
			}

			n, err := skiff.New("/unix/"+filepath.Join(t.TempDir(), "node"), o)
			require.NoError(t, err)
			defer n.Stop(t.Context())

			err = errors.Join(n.Start(t.Context()), n.DB().Put([]byte("k"), value, nil), n.DB().CompactRange(util.Range{}))
			if _, errGet := n.DB().Get([]byte("k"), nil); err != nil || errGet != nil { // fills both caches
				t.Fatal(err, errGet)
			}

			disk.zero(t, value)
			if !finds(t, n, o.Dir) {
				t.Error("the damage was not found")
			}
		})
	}
}
