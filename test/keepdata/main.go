// Command keepdata writes a sample of one kind of stored data. All later versions of Skiff must
// open it; their tests are in internal/testing/clustertest/released. TestKeep records the samples
// of a release.
//
// Each kind has a generator in the file kind_NAME.go. The command is built within the sources of a
// release, from main.go and the files of the wanted kinds. So a generator may use any API of the
// releases that have its kind, but nothing from another generator's file.
//
// The command exits without stopping its nodes, so each sample is what a crash leaves behind.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// generators maps each kind of data to the function that writes its sample.
var generators = map[string]func(context.Context, *sample) error{}

// leaseTTL is the TTL of the samples' leases, locks and keys. It is longer than a generator may
// run, so nothing expires before the sample is complete. The checks rely on its value.
const leaseTTL = 5 * time.Minute

// host is the address of all nodes. Each node has its own port.
const host = "127.0.0.1"

func main() {
	if len(os.Args) != 4 || generators[os.Args[2]] == nil {
		fmt.Fprintln(os.Stderr, "usage: keepdata SKIFF KIND DIRECTORY, where SKIFF is the command of the same version")
		os.Exit(2)
	}

	s := &sample{command: os.Args[1], dir: os.Args[3], facts: map[string]any{}}
	if err := s.write(generators[os.Args[2]]); err != nil {
		fmt.Fprintln(os.Stderr, "keepdata:", err)
		os.Exit(1)
	}
}

// sample is a directory that a generator fills.
type sample struct {
	command string // path of the skiff command
	dir     string

	// facts becomes facts.json. It has the values that an application would store elsewhere, such
	// as addresses, cursors and tokens.
	facts map[string]any
}

func (s *sample) write(generate func(context.Context, *sample) error) error {
	// The context is never canceled, because that would let background work shut down in order.
	ctx := context.Background()
	time.AfterFunc(2*time.Minute, func() { panic("the generator is stuck") })

	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	if err := generate(ctx, s); err != nil {
		return err
	}

	s.facts["Time"] = time.Now()
	text, err := json.MarshalIndent(s.facts, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(s.path("facts.json"), append(text, '\n'), 0o644)
}

func (s *sample) path(name string) string { return filepath.Join(s.dir, name) }

// address returns the address of the named node. The first call chooses it, and stores it as a
// fact.
func (s *sample) address(name string) (string, error) {
	if address, found := s.facts[name].(string); found {
		return address, nil
	}

	address, err := freeAddress()
	s.facts[name] = address
	return address, err
}

// start starts the named node, in the directory of that name, and waits until it is ready.
func (s *sample) start(ctx context.Context, name string, o skiff.Options) (*skiff.Node, error) {
	address, err := s.address(name)
	if err != nil {
		return nil, err
	}

	o.Dir = s.path(name)
	o.LogStore = skiff.LogStoreBolt // a preallocated WAL segment would add 30 KiB to each archive
	return startNode(ctx, address, o)
}

// run runs the skiff command in the sample's directory.
func (s *sample) run(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, s.command, args...)
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

// certificates creates a CA and a node's certificate. They are beside the sample, not in it,
// because they expire.
func (s *sample) certificates(ctx context.Context) (*skiff.TLS, error) {
	dir := s.dir + "-certificates"
	tls := &skiff.TLS{
		CAFile:   filepath.Join(dir, "ca.pem"),
		CertFile: filepath.Join(dir, host+".pem"),
		KeyFile:  filepath.Join(dir, host+"-key.pem"),
	}
	return tls, errors.Join(
		s.run(ctx, "cert", "ca", "--dir", dir),
		s.run(ctx, "cert", "node", host, "--dir", dir))
}

func freeAddress() (string, error) {
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

// startNode starts a node, and waits until it is ready.
func startNode(ctx context.Context, address string, o skiff.Options) (*skiff.Node, error) {
	node, err := skiff.New(address, o)
	if err != nil {
		return nil, err
	}
	if err := node.Start(ctx); err != nil {
		return nil, err
	}
	return node, node.WaitReady(ctx)
}

// kill stops a node without a graceful shutdown.
func kill(node *skiff.Node) error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := node.Stop(ctx); !errors.Is(err, skiff.ErrStopping) {
		return err
	}
	return node.Stop(context.Background())
}

func put(db *skiff.DB, key, value string) error { return db.Put([]byte(key), []byte(value), nil) }

// awaitKeys waits until n keys have been written under a prefix, including those that exist
// already.
func awaitKeys(ctx context.Context, db *skiff.DB, prefix string, n int) error {
	for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte(prefix)), skiff.WithState()) {
		if n -= len(commit.Changes); err != nil || n <= 0 {
			return err
		}
	}
	return ctx.Err()
}
