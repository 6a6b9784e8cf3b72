//go:build unix

package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// After the steps of docs/tls.md, the old secret and its tokens open nothing, and no client has been
// interrupted.
func TestRotationWithProcesses(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	r := startRotation(t)
	r.startClients()
	r.wantClientsWork("before")
	r.write("old.secret", r.read("cluster.secret"))
	r.write("old.token", r.read("token"))

	r.redirect("cluster.secret", os.O_APPEND, "secret")
	r.distribute(2)
	r.wantClientsWork("appended")

	r.redirect("token", os.O_TRUNC, "access token app --secret-file cluster.secret")
	r.wantClientsWork("reissued")

	// Nodes check each connection periodically. These are the newest, so they are the last to close.
	connected := []*skiff.DB{
		r.dial(skiff.DialOptions{TokenFile: r.path("old.token")}),
		r.dial(skiff.DialOptions{TLS: &skiff.TLS{SecretFile: r.path("old.secret")}}),
	}
	r.write("cluster.secret", "# "+r.read("cluster.secret"))
	r.distribute(1)
	for _, db := range connected {
		r.until("a connection of the old secret is refused", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			_, err := db.WithContext(ctx).Has([]byte("k/"), nil)
			return errors.Is(err, skiff.ErrPeerRefused)
		})
	}

	deleted := time.Now()
	r.wantClientsWork("deleted")
	r.awaitRenewal(deleted)
	r.stopClients()

	r.cli.OK(t, "cert", "ca", "--dir", r.dir, "--secret-file", r.path("cluster.secret"))
	for _, flags := range [][]string{
		{"--secret-file", r.path("old.secret")},
		{"--token-file", r.path("old.token")},
		{"--token-file", r.path("old.token"), "--tls-ca", r.path("secret-ca.pem")},
	} {
		if got := r.cli.Run(t, append([]string{"get", "k/before"}, flags...)...); got.Code != 7 {
			t.Errorf("%q: got %+v, want exit code 7", flags, got)
		}
	}
	for file, want := range map[string]int{"token": http.StatusOK, "old.token": http.StatusUnauthorized} {
		if got := r.getByHTTPS(file); got != want {
			t.Errorf("HTTPS with %s: got the status %d, want %d", file, got, want)
		}
	}
}

// rotation is a cluster of three processes with a secret, and its clients. All run in one directory.
type rotation struct {
	t     *testing.T
	dir   string
	nodes []string
	cli   *clitest.CLI

	outbox, api string // HTTP addresses
	db, target  *skiff.DB
	clients     map[string]*exec.Cmd
	job         io.Closer // the input of the job under the lock, which exits when it is closed
}

// lockTTL outlasts any stall of a busy machine. A lease with a long TTL is still renewed every 20 s.
const lockTTL = 10 * time.Minute

// nodeNames also name the nodes' files.
var nodeNames = []string{"a", "b", "c"}

func startRotation(t *testing.T) *rotation {
	addresses := clustertest.FreeAddresses(t, 5)
	r := &rotation{
		t:      t,
		dir:    t.TempDir(),
		nodes:  addresses[:3],
		cli:    clitest.On(addresses[:3]...),
		outbox: address.Short(addresses[3]),
		api:    address.Short(addresses[4]),
	}
	r.redirect("cluster.secret", os.O_TRUNC, "secret")

	for i, name := range nodeNames {
		r.write(name+".secret", r.read("cluster.secret"))
		line := "serve " + r.nodes[i] + " --dir " + name + " --peer " + strings.Join(r.nodes, ",") +
			" --secret-file " + name + ".secret --heartbeat-timeout 2s --rpc-timeout 20s"
		if i == 0 {
			line += " --api " + r.api
		}
		r.start(name, line, nil)
	}
	for _, name := range nodeNames {
		r.awaitOutput(name, "ready /")
	}

	r.cli.OK(t, "access", "grant", "app", "--read-all", "--write-all", "--secret-file", r.path("cluster.secret"))
	r.redirect("token", os.O_TRUNC, "access token app --secret-file cluster.secret")
	return r
}

func (r *rotation) startClients() {
	target := clitest.StartNodes(r.t, 1)[0]
	r.target = target.DB()
	r.db = r.dial(skiff.DialOptions{TokenFile: r.path("token")})

	input, job, err := os.Pipe()
	require.NoError(r.t, err)
	defer input.Close()
	r.job = job
	r.t.Cleanup(func() { _ = job.Close() })

	r.clients = map[string]*exec.Cmd{
		"lock":   r.start("lock", "lock job --value held --token-file token --ttl "+lockTTL.String()+" -- cat", input),
		"watch":  r.start("watch", "watch k/ --with-state --token-file token", nil),
		"outbox": r.start("outbox", "outbox serve --dir events --prefix event/ --token-file token --http "+r.outbox, nil),
		"mirror": r.start("mirror", "mirror --prefix k/ --from-token-file token --from "+r.nodes[0]+
			" --to "+target.Address(), nil),
	}

	_, err = io.WriteString(job, "running\n")
	require.NoError(r.t, err)
	r.awaitOutput("lock", "running")
	r.awaitOutput("outbox", "http on ")
}

// wantClientsWork passes one new key or event through each client.
func (r *rotation) wantClientsWork(step string) {
	r.t.Helper()
	key := []byte("k/" + step)
	require.NoError(r.t, r.db.Put(key, nil, nil))

	r.awaitOutput("watch", string(key))
	r.until("the mirror has "+string(key), func() bool {
		has, _ := r.target.Has(key, nil)
		return has
	})

	response, err := http.Post("http://"+r.outbox, "text/plain", strings.NewReader(step))
	require.NoError(r.t, err)
	answer, err := io.ReadAll(response.Body)
	require.NoError(r.t, errors.Join(err, response.Body.Close()))
	var event struct{ Key string }
	clitest.Unmarshal(r.t, string(answer), &event)
	r.until("the outbox has delivered "+event.Key, func() bool {
		has, err := r.db.Has([]byte(event.Key), nil)
		require.NoError(r.t, err)
		return has
	})

	if holders := r.holders(); holders != "held" {
		r.t.Fatalf("%s: got the holders %q, want the job", step, holders)
	}
}

// awaitRenewal waits until the leader has received a renewal of the lock after the given time.
func (r *rotation) awaitRenewal(after time.Time) {
	r.t.Helper()
	admin := r.dial(skiff.DialOptions{TLS: &skiff.TLS{SecretFile: r.path("cluster.secret")}})

	r.until("the lock is renewed", func() bool {
		elapsed := time.Since(after) // before the request, so that a slow one cannot fake a renewal
		for lease, err := range admin.Leases().All(r.t.Context()) {
			require.NoError(r.t, err)
			if lease.TTL == lockTTL && lease.TTL-lease.Left < elapsed {
				return true
			}
		}
		return false
	})
}

// stopClients checks that each client was still running, and that the job can release its lock.
func (r *rotation) stopClients() {
	require.NoError(r.t, r.job.Close())
	for name, cmd := range r.clients {
		signals := []os.Signal{syscall.SIGTERM}
		if name == "lock" {
			signals = nil
		}
		if err := clitest.SignalAndWait(r.t, cmd, signals...); err != nil {
			r.t.Errorf("%s: got %v, want exit code 0", name, err)
		}
	}

	if holders := r.holders(); holders != "" {
		r.t.Errorf("after the job: got the holders %q, want none", holders)
	}
}

// getByHTTPS reads a key at --api, and returns the status.
func (r *rotation) getByHTTPS(tokenFile string) int {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(r.read("secret-ca.pem")))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}

	request, err := http.NewRequest(http.MethodGet, "https://"+r.api+"/kv/k/before?read=stale", nil)
	require.NoError(r.t, err)
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(r.read(tokenFile)))
	response, err := transport.RoundTrip(request)
	require.NoError(r.t, err)
	defer response.Body.Close()
	return response.StatusCode
}

func (r *rotation) holders() string {
	return strings.TrimSpace(r.cli.Run(r.t, "lock", "job", "--holders", "--token-file", r.path("token")).Stdout)
}

// distribute copies the secrets to the nodes, and waits until each trusts that number of them.
func (r *rotation) distribute(secrets int) {
	for i, name := range nodeNames {
		r.write(name+".secret", r.read("cluster.secret"))
		r.until("node "+name+" has reloaded its secrets", func() bool {
			options := skiff.DialOptions{TLS: &skiff.TLS{SecretFile: r.path("cluster.secret")}, Pin: true}
			db, err := skiff.Dial(r.t.Context(), r.nodes[i:i+1], options)
			if err != nil {
				return false
			}
			defer db.Close()
			stats, _ := db.NodeStats(clitest.Bounded(r.t))
			return len(stats.TrustedSecrets) == secrets
		})
	}
}

func (r *rotation) dial(o skiff.DialOptions) *skiff.DB {
	o.RequestTimeout = clitest.Timeout
	db, err := skiff.Dial(clitest.Bounded(r.t), r.nodes, o)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = db.Close() })
	return db
}

// start runs a command line as a process, whose output goes to NAME.log.
func (r *rotation) start(name, line string, input io.Reader) *exec.Cmd {
	log, err := os.Create(r.path(name + ".log"))
	require.NoError(r.t, err)
	defer log.Close()

	var cmd *exec.Cmd
	r.t.Cleanup(func() { // runs after StartProcess has killed it
		_ = cmd.Wait()
		if r.t.Failed() {
			r.t.Logf("%s:\n%s", name, r.read(name+".log"))
		}
	})
	cmd = r.process(line, input, log, log)
	return cmd
}

// redirect runs a command line like a shell's > (os.O_TRUNC) or >> (os.O_APPEND).
func (r *rotation) redirect(name string, mode int, line string) {
	file, err := os.OpenFile(r.path(name), os.O_WRONLY|os.O_CREATE|mode, 0o600)
	require.NoError(r.t, err)
	defer file.Close()
	require.NoError(r.t, clitest.SignalAndWait(r.t, r.process(line, nil, file, os.Stderr)))
}

func (r *rotation) process(line string, stdin io.Reader, stdout, stderr *os.File) *exec.Cmd {
	return clitest.StartProcess(r.t, func(cmd *exec.Cmd) {
		cmd.Dir = r.dir
		cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, stderr
		for name, value := range r.cli.Getenv {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}, strings.Fields(line)...)
}

func (r *rotation) awaitOutput(name, text string) {
	r.t.Helper()
	r.until(name+" prints "+text, func() bool { return strings.Contains(r.read(name+".log"), text) })
}

// until is clustertest.Until with a longer pause, which leaves the CPU to the processes.
func (r *rotation) until(what string, ok func() bool) {
	r.t.Helper()
	clustertest.Until(r.t, what, func() bool {
		time.Sleep(50 * time.Millisecond)
		return ok()
	})
}

func (r *rotation) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rotation) write(name, text string) { clitest.Write(r.t, r.path(name), text) }

func (r *rotation) read(name string) string {
	text, err := os.ReadFile(r.path(name))
	require.NoError(r.t, err)
	return string(text)
}
