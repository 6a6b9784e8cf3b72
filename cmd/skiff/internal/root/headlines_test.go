package root_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const notApplied = " The write was not applied."

// wantHeadline checks the exit code, the first line of the error, and a part of the detail after it.
// In headline, … stands for any text.
func wantHeadline(t *testing.T, r clitest.Result, code int, headline, detail string) {
	t.Helper()
	stderr := clitest.WithoutWaitNotices(r.Stderr)
	first, rest, _ := strings.Cut(stderr, "\n")
	pattern := "^skiff: " + strings.ReplaceAll(regexp.QuoteMeta(headline), "…", ".*") + "$"
	if r.Code != code || !regexp.MustCompile(pattern).MatchString(first) || !strings.Contains(rest, detail) {
		t.Errorf("exit code %d:\n%swant %d:\nskiff: %s\n…%s…", r.Code, stderr, code, headline, detail)
	}
	title := regexp.MustCompile(`^cannot reach|^[^:]+`).FindString(headline)
	if !strings.Contains(readTroubleshooting(t), "`"+title) {
		t.Errorf("%s does not explain %q", troubleshooting, title)
	}
}

func TestHeadlinesOfRejections(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	wantHeadline(t, c.Run(t, "get", "nosuch"), 3, `not found: key "nosuch" does not exist.`, "leveldb: not found")
	wantHeadline(t, c.Run(t, "put", "k", "w", "--if-absent"), 4, `conflict: key "k" exists.`+notApplied, "put on /ip4/")
	long := strings.Repeat("k", 70000)
	wantHeadline(t, c.Run(t, "put", long, "v"), 1, "too large: key of 70000 bytes, the limit is 65536."+notApplied, "put on /ip4/")

	// The first record is written, so "not applied" would be wrong.
	load := c.With("a\t1\n"+long+"\t2\n").Run(t, "load", "-", "--format", "tsv", "--batch", "1", "--parallel", "1")
	wantHeadline(t, load, 1, "too large: …65536.", "standard input:2")

	r := c.Run(t, "put", "k", "w", "--if-absent", "-o", "json")
	want := fmt.Sprintf(`{"error":"\"k\": put on %s: conflict: key \"k\" exists","kind":"conflict","exit":4}`+"\n", c.Getenv["SKIFF_NODES"])
	if r.Stderr != want {
		t.Errorf("JSON has no headline:\n got %swant %s", r.Stderr, want)
	}
}

func TestHeadlinesOfTLS(t *testing.T) {
	t.Parallel()
	dir, member, client := clitest.MakeCertificates(t)
	_, _, stranger := clitest.MakeCertificates(t)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true, TLS: &skiff.TLS{
		CAFile:   filepath.Join(dir, "ca.pem"),
		CertFile: filepath.Join(dir, "127.0.0.1.pem"),
		KeyFile:  filepath.Join(dir, "127.0.0.1-key.pem"),
	}})
	c, node := clitest.On(addresses...), address.Short(addresses[0])
	put := func(flags ...[]string) clitest.Result {
		return c.Run(t, append([]string{"put", "k", "v"}, slices.Concat(flags...)...)...)
	}
	wantHeadline(t, put(), 7, "credentials required: "+node+" accepts only TLS connections. Use --token-file."+notApplied,
		"only connections with TLS")
	wantHeadline(t, put(stranger), 7, "wrong certificate: the certificate of "+node+" is not signed by a trusted CA."+notApplied, "x509")
	wantHeadline(t, put(client[:2], stranger[2:]), 7, "wrong certificate: "+node+" rejects the client certificate…", "does not accept")
	wantHeadline(t, put(client, []string{"--tls-member-name", "other"}), 7,
		"wrong certificate: …is for another host name."+notApplied, "x509")
	wantHeadline(t, clitest.Single(t).Run(t, append([]string{"get", "k"}, client...)...), 7,
		"TLS mismatch: 127.0.0.1:… does not use TLS.", "without TLS")

	c.OK(t, append([]string{"access", "grant", "app", "--read", "a"}, member...)...)
	c.OK(t, append([]string{"access", "grant", "ops", "--administer"}, member...)...)
	wantHeadline(t, put(client), 9,
		`permission denied: role "app" … key "k"; allow it with 'skiff access grant app --write "k"'.`+notApplied, "denied: ")
	c.Getenv["SKIFF_TOKEN"] = "unknown"
	wantHeadline(t, put(client[:2]), 9, "permission denied: access token is not valid…"+notApplied, "refused by")
}

func TestHeadlineOfRefusedConnection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	r := clitest.On(addresses...).Run(t, "put", "k", "v", "--timeout", "1s")
	cause := "connection refused"
	if !strings.Contains(r.Stderr, "connect: "+cause) { // a busy machine took the whole second
		cause = "timeout"
	}
	wantHeadline(t, r, 6, "cannot reach "+address.Short(addresses[0])+": "+cause+". Check …"+notApplied, "unreachable: /ip4/")
}

func TestHeadlinesOfLocalFiles(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	dir := t.TempDir()
	clitest.StartNode(t, addresses[0], skiff.Options{Dir: dir})
	c := clitest.On(addresses...)
	inUse := fmt.Sprintf("directory in use: … is locked by pid %d. Stop …", os.Getpid())
	wantHeadline(t, c.Run(t, "check", dir), 1, inUse, "in use by")
	if runtime.GOOS == "linux" {
		wantHeadline(t, c.Run(t, "dump", "/dev/full"), 1, "disk full: no space left for /dev/full. Free …", "no space left on device")
	}
}

// runAt runs a command line against node i of a simulated cluster.
func runAt(t *testing.T, c *skifftest.Cluster, i int, args ...string) clitest.Result {
	var stdout, stderr strings.Builder
	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: &stdout,
		Stderr: &stderr,
		Getenv: func(string) string { return "" },
		Open: func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
			o.Transport = c.Transport("/ip4/10.9.9.9/tcp/1")
			return cli.Dial(ctx, nodes, o)
		},
	}
	code := root.Run(t.Context(), e, append(args, "--node", c.Address(i)))
	return clitest.Result{Stdout: stdout.String(), Stderr: stderr.String(), Code: code}
}

// awaitNoLeader waits until node i has noticed that there is no leader.
func awaitNoLeader(c *skifftest.Cluster, i int) {
	for c.Node(i).Leader() != "" {
		time.Sleep(100 * time.Millisecond) // in a synctest bubble
	}
}

func TestHeadlineWithoutQuorum(t *testing.T) {
	t.Parallel()
	for cause, fault := range map[string]func(*skifftest.Cluster, int){
		"connection refused": (*skifftest.Cluster).Kill,
		"timeout":            (*skifftest.Cluster).Pause,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := skifftest.New(t, 3)
			fault(c, 1)
			fault(c, 2)
			awaitNoLeader(c, 0)
			want := fmt.Sprintf("no quorum: 1 of 3 voters is reachable (%s, %s: %s).",
				address.Short(c.Address(1)), address.Short(c.Address(2)), cause)
			wantHeadline(t, runAt(t, c, 0, "put", "k", "v"), 5, want+notApplied, "not applied: ")
			wantHeadline(t, runAt(t, c, 0, "get", "k"), 5, want, "no leader")
		})
	}
}

func TestHeadlineCountsOnlyVoters(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 2)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	replica := clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true, Join: clitest.AddressesOf(nodes), Nonvoter: true})
	require.NoError(t, replica.WaitReady(clitest.Bounded(t)))
	require.NoError(t, nodes[1].Stop(testhook.Crash()))
	// Counting the voters needs a response within the timeout, which a busy machine may miss.
	for ctx := clitest.Bounded(t); ctx.Err() == nil; {
		r := clitest.On(nodes[0].Address()).Run(t, "get", "k", "--timeout", "1s")
		if strings.Contains(r.Stderr, "voters") {
			wantHeadline(t, r, 5, "no quorum: 1 of 2 voters is reachable ("+address.Short(nodes[1].Address())+": …).", "no leader")
			return
		}
	}
	t.Fatal("the voters are never counted")
}

func TestHeadlineOfUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		synctest.Wait()
		c.SlowDisk(0, 200*time.Millisecond)
		// The first sync opens the session. The timeout expires during the second, which is the write's.
		r := runAt(t, c, 0, "put", "k", "v", "--timeout", "300ms")
		wantHeadline(t, r, 8,
			"unknown outcome: the write may or may not have been applied. Before you retry, run 'skiff resolve …'.",
			"outcome unknown")
	})
}

func TestHeadlineOfNodeWithFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.FillDisk(0)
		if r := runAt(t, c, 0, "put", "k", "v", "--timeout", "1s"); r.Code == 0 {
			t.Fatal("a write to a full disk succeeds")
		}
		want := "disk full: " + address.Short(c.Address(0)) + " has stopped because it has no space left. Free …"
		wantHeadline(t, runAt(t, c, 0, "put", "k", "v"), 6, want+notApplied, "no space left on device")
	})
}

func TestHeadlineOfReadOnlyCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.SetDiskFree(0, 1)
		for c.DB(0).Put([]byte("probe"), nil, nil) == nil { // the leader polls its disk only while writes arrive
			time.Sleep(time.Second) // simulated time
		}
		wantHeadline(t, runAt(t, c, 0, "put", "k", "v"), 1, "disk full: the cluster is read-only. …"+notApplied, "not enough disk space")
		wantHeadline(t, runAt(t, c, 0, "del", "k"), 1,
			"disk full: the cluster is read-only. There is no space even for deletions: …", "not enough disk space")
	})
}
