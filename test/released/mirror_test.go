package released_test

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A mirror from or to a cluster of the latest release copies the deadlines of keys.
func TestMirrorWithAReleasedCluster(t *testing.T) {
	t.Parallel()
	ctx, command := testmode.Context(t), filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.BuildWithin(released.Sources(t, released.Supported), "", command))

	address := clustertest.FreeAddresses(t, 1)[0]
	serve := exec.Command(command, "serve", address, "--in-memory")
	require.NoError(t, serve.Start())
	defer func() { _ = errors.Join(serve.Process.Kill(), serve.Wait()) }()
	old, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{})
	require.NoError(t, err)
	defer old.Close()

	current := startNode(t).DB()
	for prefix, ends := range map[string]struct{ source, target *skiff.DB }{
		"from old/": {source: old, target: current},
		"to old/":   {source: current, target: old},
	} {
		o := mirror.Options{Prefix: []byte(prefix), Into: []byte(prefix), Once: true}
		target := mirror.Cluster(ends.target)
		for _, key := range []string{"compared", "followed"} {
			clustertest.MustPut(t, ends.source.WithTTL(time.Hour), prefix+key, "v")
			require.NoError(t, mirror.Run(ctx, ends.source, target, o))
		}

		if r, err := mirror.Verify(ctx, ends.source, target, o); err != nil || r.Keys != 2 || r.Wrong > 0 {
			t.Errorf("%s: got %+v, %v, want two equal keys", prefix, r, err)
		}
		p, err := mirror.PromoteWith(ctx, target, o.Into, mirror.PromoteOptions{})
		if want := (mirror.Promotion{Expiring: 2}); err != nil || p != want {
			t.Errorf("%s: got %+v, %v, want %+v", prefix, p, err, want)
		}
	}
}
