package groups_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// BenchmarkIdleGroups measures the resources used by each node of an idle group, with default
// options. It runs 100 groups on three Networks.
func BenchmarkIdleGroups(b *testing.B) {
	const groups, idle = 100, 20 * time.Second
	addresses, err := freeport.Addresses(3)
	require.NoError(b, err)
	ctx, dir := clustertest.Context(b), b.TempDir()
	var ports []*skiff.Network
	for _, address := range addresses {
		port, err := skiff.NewNetwork(address, skiff.NetworkOptions{})
		require.NoError(b, err)
		defer port.Close()
		ports = append(ports, port)
	}

	for b.Loop() {
		before := use(b, dir)
		var nodes []*skiff.Node
		for g := range groups {
			group := fmt.Sprint("g", g)
			var peers []string
			for _, port := range ports {
				peers = append(peers, port.Address(group))
			}
			for i, port := range ports {
				node, err := skiff.New(peers[i], skiff.Options{Network: port, Dir: filepath.Join(dir, fmt.Sprint(g, "-", i)), Peers: peers})
				require.NoError(b, err)
				require.NoError(b, node.Start(ctx))
				defer node.Stop(ctx)
				nodes = append(nodes, node)
			}
		}
		for _, node := range nodes {
			require.NoError(b, node.WaitReady(ctx))
		}

		begun := use(b, dir)
		time.Sleep(idle)
		after := use(b, dir)

		each := func(total float64) float64 { return total / float64(len(nodes)) }
		b.ReportMetric(each(float64(after.cpu-begun.cpu))/float64(idle)*100, "%CPU/node")
		b.ReportMetric(each(float64(after.memory-before.memory))/1e6, "MB-memory/node")
		b.ReportMetric(each(float64(after.disk-before.disk))/1e6, "MB-disk/node")
		b.ReportMetric(each(float64(after.files-before.files)), "descriptors/node")
	}
}

// used is the resource usage of the process.
type used struct {
	cpu          time.Duration
	memory, disk int64 // bytes
	files        int
}

func use(b *testing.B, dir string) (u used) {
	b.Helper()
	runtime.GC()
	debug.FreeOSMemory()

	var r syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &r))
	u.cpu = time.Duration(r.Utime.Nano() + r.Stime.Nano())

	var total, resident int64
	statm, err := os.ReadFile("/proc/self/statm")
	require.NoError(b, err)
	_, err = fmt.Sscan(string(statm), &total, &resident)
	require.NoError(b, err)
	u.memory = resident * int64(os.Getpagesize())

	open, err := os.ReadDir("/proc/self/fd")
	require.NoError(b, err)
	u.files = len(open)

	require.NoError(b, filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			u.disk += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	}))
	return u
}
