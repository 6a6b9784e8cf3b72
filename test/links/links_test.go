// Package links_test links clusters of released versions with clusters of the current version. Each
// cluster is one process on the loopback interface.
package links_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// Two linked clusters of a released version are upgraded one after the other. In each combination
// of clusters and links, concurrent additions, conflicts and deletions converge.
func TestUpgradeOfLinkedClusters(t *testing.T) {
	today := filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.Build("../..", "./cmd/skiff", today))
	old := filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.BuildWithin(released.Sources(t, released.Supported), "", old))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	p := &pair{t: t, ctx: ctx, a: startSite(ctx, t, old), b: startSite(ctx, t, old)}

	p.a.run("link", "add", "b", p.b.address, "--prefix", "k/", "--resolve", "counters", "--accept")
	p.converge("both clusters are released")
	p.a.restart(today)
	p.converge("this version runs the link to a released cluster")
	p.replicateHotCounter()
	p.syncGroups()
	p.b.run("link", "add", "a", p.a.address, "--prefix", "k/", "--resolve", "counters", "--accept")
	p.converge("both versions run a link")
	p.a.run("link", "remove", "b")
	p.converge("the released version runs the link to an upgraded cluster")
	p.b.restart(today)
	p.converge("both clusters are upgraded")
	p.replicateHotCounter()
}

// site is a single-node cluster.
type site struct {
	t                     *testing.T
	ctx                   context.Context
	address, dir, command string
	logFile               string // of the current process
	process               *process.Process
	db                    *skiff.DB
}

func startSite(ctx context.Context, t *testing.T, command string) *site {
	s := &site{t: t, ctx: ctx, address: clustertest.FreeAddresses(t, 1)[0], dir: t.TempDir()}
	t.Cleanup(s.stop)
	s.restart(command)
	return s
}

func (s *site) restart(command string) {
	s.stop()
	log, err := os.CreateTemp(s.t.ArtifactDir(), "node-*.log")
	require.NoError(s.t, err)
	defer log.Close()
	ready := make(chan struct{})
	setReady := sync.OnceFunc(func() { close(ready) })
	s.command, s.logFile = command, log.Name()
	s.process, err = process.Start(
		[]string{command, "serve", s.address, "--dir", filepath.Join(s.dir, "data"), "--events"},
		func(line []byte) {
			var e struct{ Event skiff.EventKind }
			if json.Unmarshal(line, &e) == nil && e.Event == skiff.KindReady {
				setReady()
			}
		}, log)
	require.NoError(s.t, err)
	select {
	case <-ready:
	case <-s.process.Done():
		output, _ := os.ReadFile(log.Name())
		s.t.Fatalf("the node has exited: %v\n%s", s.process.Err(), output)
	case <-s.ctx.Done():
		s.t.Fatal("the node is not ready")
	}
	db, err := skiff.Dial(s.ctx, []string{s.address}, skiff.DialOptions{})
	require.NoError(s.t, err)
	s.db = db.WithContext(s.ctx)
}

func (s *site) stop() {
	if s.db != nil {
		require.NoError(s.t, s.db.Close())
	}
	if s.process != nil {
		require.NoError(s.t, s.process.Signal(syscall.SIGKILL))
		<-s.process.Done()
	}
	s.db, s.process = nil, nil
}

// run runs the site's own version of the command.
func (s *site) run(args ...string) {
	s.t.Helper()
	if out, err := exec.CommandContext(s.ctx, s.command, append(args, "--node", s.address)...).CombinedOutput(); err != nil {
		s.t.Fatalf("skiff %q: %v: %s", args, err, out)
	}
}

func (s *site) content(prefix string) map[string]string {
	it := s.db.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	content := map[string]string{}
	for it.Next() {
		content[string(it.Key())] = string(it.Value())
	}
	require.NoError(s.t, it.Error())
	return content
}

type pair struct {
	t     *testing.T
	ctx   context.Context
	a, b  *site
	round int
	sum   int64 // of all acknowledged additions
}

const (
	counter = "k/counter"
	million = 1_000_000 // b adds this and a adds 1, so a sum shows each side's share
)

// add adds once to the counter in each cluster, and returns the two sums.
func (p *pair) add() (inA, inB int64) {
	inA, errA := link.Add(p.ctx, p.a.db, []byte(counter), 1)
	inB, errB := link.Add(p.ctx, p.b.db, []byte(counter), million)
	require.NoError(p.t, errors.Join(errA, errB))
	p.sum += 1 + million
	return inA, inB
}

// converge writes in both clusters, and waits until both have the expected content.
func (p *pair) converge(phase string) {
	p.t.Helper()
	p.round++

	want := map[string]string{}
	for name, s := range map[string]*site{"a": p.a, "b": p.b} {
		key := fmt.Sprint("k/", name, p.round)
		clustertest.MustPut(p.t, s.db, key, "new")
		clustertest.MustPut(p.t, s.db, "k/both", fmt.Sprint(name, p.round))
		want[key] = "new"
	}
	for name, s := range map[string]*site{"b": p.a, "a": p.b} { // each deletes the other's last key
		require.NoError(p.t, s.db.Delete(fmt.Append(nil, "k/", name, p.round-1), nil))
	}
	for range 5 {
		p.add()
	}

	for poll := time.Tick(20 * time.Millisecond); ; <-poll {
		x, y := p.a.content("k/"), p.b.content("k/")
		want[counter], want["k/both"] = x[counter], x["k/both"]
		if sum, _ := link.Sum([]byte(x[counter])); sum == p.sum && maps.Equal(x, want) && maps.Equal(y, want) {
			return
		}
		if deadline, _ := p.ctx.Deadline(); time.Until(deadline) < time.Minute {
			p.t.Fatalf("when %s, they have %q and %q; want the sum %d", phase, x, y, p.sum)
		}
	}
}

// replicateHotCounter adds without a pause, until each cluster has received ten more additions.
func (p *pair) replicateHotCounter() {
	goal := p.sum%million + 10
	for inA, inB := p.add(); inA/million < goal || inB%million < goal; {
		inA, inB = p.add()
	}
}

// syncGroups resolves a conflict of groups in each direction, with a link in this process.
func (p *pair) syncGroups() {
	o := link.Options{Prefix: []byte("g/"), Group: func(key []byte) []byte { return key[:3] }, Resolve: link.Greatest, Accept: true}
	for s, values := range map[*site][2]string{p.a: {"1", "9"}, p.b: {"9", "1"}} {
		batch := new(leveldb.Batch)
		for group, value := range values {
			batch.Put(fmt.Append(nil, "g/", group, "x"), []byte(value))
			batch.Put(fmt.Append(nil, "g/", group, "y", value), nil)
		}
		require.NoError(p.t, s.db.Write(batch, nil))
	}
	require.NoError(p.t, link.Sync(p.ctx, p.a.db, p.b.db, o))
	want := map[string]string{"g/0x": "9", "g/0y9": "", "g/1x": "9", "g/1y9": ""}
	if x, y := p.a.content("g/"), p.b.content("g/"); !maps.Equal(x, want) || !maps.Equal(y, want) {
		p.t.Errorf("the groups are %q and %q, want %q", x, y, want)
	}
}
