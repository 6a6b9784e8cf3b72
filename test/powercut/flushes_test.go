package powercut

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/loopdisk"
)

const (
	// putsCommand is the first argument of a process that calls runPuts. The second is its directory.
	putsCommand = "puts"
	// sequentialPuts makes the about 100 flushes of a start and a stop count for 0.02 per put.
	sequentialPuts = 5000
)

// runPuts starts a node, and makes small puts one at a time. Each is one sync of the log.
func runPuts(dir string) {
	ctx := context.Background()
	addresses, err := freeport.Addresses(1)
	must(err, "find a port")
	node, err := skiff.New(addresses[0], skiff.Options{Dir: dir})
	must(err, "create a node")
	must(node.Start(ctx), "start")
	for i := range sequentialPuts {
		must(node.DB().Put(fmt.Append(nil, i), make([]byte, 256), nil), "put")
	}
	must(node.Stop(ctx), "stop")
}

// A sync of the log must flush the device, but should not also commit the file system's journal.
func TestOneFlushPerSync(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, system loopdisk.FileSystem) {
		rack := loopdisk.NewRack(t, system, 1, *seedFlag)
		self, err := os.Executable()
		require.NoError(t, err)
		before := rack.Flushes()
		require.NoError(t, loopdisk.Run(self, putsCommand, filepath.Join(rack.Dirs()[0], "node")))
		perSync := float64(rack.Flushes()-before) / sequentialPuts
		t.Logf("%.3f flushes per sync", perSync)
		if perSync < 1 {
			t.Error("some puts were acknowledged without a flush")
		}
		if copyOnWrite := system.Name == loopdisk.Btrfs.Name; perSync >= 1.1 && !copyOnWrite {
			t.Error("want fewer than 1.1")
		}
	})
}
