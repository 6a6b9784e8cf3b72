// Command soak runs three skiff processes with constant live data, and plots their disk use and
// memory over time. It needs Linux. docs/performance-results.md describes the load.
package main

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

func main() {
	binary := flag.String("skiff", "skiff", "the skiff command")
	duration := flag.Duration("duration", time.Hour, "how long to run")
	out := flag.String("out", "soak.svg", "the file for the plot")
	flag.Parse()
	if err := run(*binary, *duration, *out); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

func run(binary string, duration time.Duration, out string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	dir, err := os.MkdirTemp("", "soak")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	addresses, err := freeport.Addresses(3)
	if err != nil {
		return err
	}
	var nodes []node
	for i, address := range addresses {
		n := node{dir: filepath.Join(dir, fmt.Sprint(i))}
		n.cmd = exec.Command(binary, "serve", address, "--dir", n.dir, "--peer", strings.Join(addresses, ","))
		n.cmd.Stderr = os.Stderr
		if err := n.cmd.Start(); err != nil {
			return err
		}
		defer n.kill()
		nodes = append(nodes, n)
	}

	db, err := skiff.Dial(ctx, addresses, skiff.DialOptions{})
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()

	load := startLoad(ctx, db)
	defer load.stop()

	samples, err := record(ctx, nodes, load, duration)
	if err != nil {
		return err
	}
	return plotSamples(out, samples)
}

// node is a running "skiff serve".
type node struct {
	dir string
	cmd *exec.Cmd
}

func (n node) kill() {
	_ = n.cmd.Process.Kill() // it may have exited
	_ = n.cmd.Wait()
}

// memory returns the resident set in bytes. It fails if the process has exited.
func (n node) memory() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}

	_, rest, _ := strings.Cut(string(status), "VmRSS:")
	var kB int64
	if _, err := fmt.Sscan(rest, &kB); err != nil {
		return 0, fmt.Errorf("the node in %s has exited", n.dir)
	}
	return kB << 10, nil
}

// sizeOf returns the bytes in the files below dir. It skips files that vanish meanwhile.
func sizeOf(dir string) (bytes int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, _ error) error {
		if info != nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// sample holds the highest values among the nodes at one time, in bytes.
type sample struct {
	at                  time.Duration
	disk, state, memory int64
}

// record measures the nodes 360 times within duration, and prints each sample.
func record(ctx context.Context, nodes []node, load *load, duration time.Duration) (samples []sample, err error) {
	fmt.Println("seconds\twritten\tfailed\tdisk\tstate\tmemory")
	for begun := time.Now(); time.Since(begun) < duration; {
		select {
		case <-time.After(duration / 360):
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		s := sample{at: time.Since(begun)}
		for _, n := range nodes {
			memory, err := n.memory()
			if err != nil {
				return nil, err
			}
			s.memory = max(s.memory, memory)
			s.disk = max(s.disk, sizeOf(n.dir))
			s.state = max(s.state, sizeOf(filepath.Join(n.dir, "state")))
		}

		fmt.Printf("%.0f\t%d\t%d\t%d\t%d\t%d\n",
			s.at.Seconds(), load.written.Load(), load.failed.Load(), s.disk, s.state, s.memory)
		samples = append(samples, s)
	}
	return samples, nil
}
