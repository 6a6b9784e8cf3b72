package root_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// copyJob is a sequence of command lines that leaves the keys of $source in $target. Only command
// runs on the failing network. $from and $to are the target's versions of the previous command line.
type copyJob struct {
	name    string
	before  []string
	command string
	after   []string
}

var copyJobs = []copyJob{
	{
		name:    "load",
		before:  []string{"dump $file -n $source"},
		command: "load $file -n $target --batch 10 --resume $file.state",
	},
	{name: "load of a backup", before: []string{"backup $file -n $source"}, command: "load $file -n $target"},
	{name: "dump", command: "dump $file -n $source", after: []string{"load $file -n $target"}},
	{name: "backup", command: "backup $file -n $source", after: []string{"load $file -n $target"}},
	{
		name: "undo",
		before: []string{
			"dump $file -n $source", "load $file -n $target",
			"backup $file -n $target", "del --prefix key -n $target",
		},
		command: "undo $file -n $target --from $from --to $to --yes",
	},
	{name: "mirror", command: "mirror --from $source --to $target --once"},
}

// Exit code 0 means that the work is done. After any other, the same command completes it.
func TestCommandsOnAFailingNetwork(t *testing.T) {
	t.Parallel()
	sizes := []int{1}
	if testmode.Deep() {
		sizes = []int{1, 3}
	}

	for _, job := range copyJobs {
		for i, fault := range []networkFault{cut, outage, deadProxy, stall, interrupt} {
			// The sample has each N only where a connection's EOF could pass for the end of a file.
			first, step := 1+3*i, 15
			if testmode.Deep() || job.name == "load" && fault == deadProxy {
				first, step = 1, 1
			}

			t.Run(job.name+"/"+string(fault), func(t *testing.T) {
				if job.name != "dump" || fault != cut {
					testmode.OnlyFull(t)
				}
				t.Parallel()
				for _, nodes := range sizes {
					for n, hasFailed := first, true; hasFailed; n += step {
						synctest.Test(t, func(t *testing.T) { hasFailed = job.failAt(t, nodes, fault, n) })
					}
				}
			})
		}
	}
}

// failAt runs the job on new clusters, with a fault at the nth read or write of its command. It
// reports whether the command got that far.
func (job copyJob) failAt(t *testing.T, nodes int, fault networkFault, n int) (hasFailed bool) {
	s := newTwoClusters(t, nodes)
	s.mustRun(job.before...)

	// A mirror retries without end, so the user gives up eventually.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	network := &failingNetwork{Transport: s.source.Transport("cli"), fault: fault, interrupt: cancel, left: n}
	first := s.run(ctx, network, job.command+" --timeout 1s")
	defer func() {
		if t.Failed() {
			t.Logf("%d nodes, fault at read or write %d: the first attempt gave %+v", nodes, n, first)
		}
	}()

	if first.Code != 0 {
		if !network.hasFailed() {
			t.Fatal("got an error without a fault, want exit code 0")
		}
		s.mustRun(job.command)
	}

	s.mustRun(job.after...)
	clustertest.WantPairs(t, s.target.Client(), nil, s.pairs...)
	return network.hasFailed()
}

// twoClusters is a source with some keys and an empty target, on one simulated network.
type twoClusters struct {
	t              *testing.T
	source, target *skifftest.Cluster
	pairs          []string          // of the source, as "key=value"
	variables      map[string]string // for command lines
}

func newTwoClusters(t *testing.T, nodes int) *twoClusters {
	smallUndoBatches := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.MaxReadSet = 2000 })
	clusters := skifftest.NewGroups(t, nodes, []string{"source", "target"}, smallUndoBatches)
	s := &twoClusters{t: t, source: clusters[0], target: clusters[1]}
	s.source.SetLinks(skifftest.Link{Delay: time.Millisecond})
	s.variables = map[string]string{
		"source": s.source.Address(0),
		"target": s.target.Address(0),
		"file":   filepath.Join(t.TempDir(), "file"),
	}

	batch := new(leveldb.Batch)
	for i := range 30 {
		key, value := fmt.Sprintf("key%02d", i), fmt.Sprint(i)
		batch.Put([]byte(key), []byte(value))
		s.pairs = append(s.pairs, key+"="+value)
	}
	require.NoError(t, s.source.Client().Write(batch, nil))

	for range 10 { // load refuses a dump whose version is ahead of the cluster's
		require.NoError(t, s.target.Client().Delete([]byte("absent"), nil))
	}
	return s
}

func (s *twoClusters) run(ctx context.Context, network skiff.Transport, line string) clitest.Result {
	args := strings.Fields(line)
	for i := range args {
		args[i] = os.Expand(args[i], func(name string) string { return s.variables[name] })
	}
	return clitest.RunOn(ctx, skiff.DialOptions{Transport: network}, nil, args...)
}

// mustRun runs command lines on a healthy network.
func (s *twoClusters) mustRun(lines ...string) {
	s.t.Helper()
	version := func() uint64 { return s.target.Node(s.target.WaitLeader()).Stats().AppliedIndex }
	for _, line := range lines {
		from := version() + 1
		if r := s.run(testmode.Context(s.t), s.source.Transport("cli"), line); r.Code != 0 {
			s.t.Fatalf("%s: got %+v, want exit code 0", line, r)
		}
		s.variables["from"], s.variables["to"] = fmt.Sprint(from), fmt.Sprint(version())
	}
}
