//go:build unix

package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	if os.Getenv("EMBED_PROCESS") != "" { // the test binary runs as the program
		main()
		return
	}
	testmode.Quick()
	os.Exit(m.Run())
}

const accounts = 100

// nameOf returns 2 kB that compress badly, so that the accounts fill most of the state's files.
func nameOf(account int) string {
	var name strings.Builder
	for random := rand.New(rand.NewPCG(1, uint64(account))); name.Len() < 2000; {
		name.WriteString(strconv.FormatUint(random.Uint64(), 36))
	}
	return name.String()
}

// Three processes with TLS go through typical production events. The test acts as their supervisor.
func TestThreeProcesses(t *testing.T) {
	testmode.OnlyFull(t)
	all := newProcesses(t)

	bootstrap(t, all)
	loseQuorum(t, all)
	restartOneByOne(t, all)
	drain(t, all[2])
	damage(t, all[2])

	for _, p := range all {
		p.wantAccounts()
	}
	for _, p := range all {
		p.stop()
	}
}

// Two of three are a quorum, but do not bootstrap a cluster.
func bootstrap(t *testing.T, all []*process) {
	all[0].start("-timeout=1s")
	all[1].start("-timeout=1s")
	clustertest.Until(t, "the nodes wait for the third", func() bool {
		status, body := all[0].do("GET", "/readyz", "")
		return status == 503 && strings.Contains(body, "1 of 3 initial members")
	})
	all[0].want("GET", "/accounts/0", "", 503)

	all[2].start("-timeout=1s")
	issueToken(t, all)
	for i := range accounts {
		all[i%3].await("PUT", fmt.Sprint("/accounts/", i), fmt.Sprintf(`{"name": %q}`, nameOf(i)), 204)
	}
	for _, p := range all {
		p.await("GET", "/readyz", "", 200)
	}

	all[0].want("PUT", "/accounts/0", "{", 400)
	all[1].await("GET", "/accounts/nobody", "", 404)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := skiff.Dial(ctx, []string{all[0].raft}, skiff.DialOptions{}); !errors.Is(err, skiff.ErrPeerRefused) {
		t.Errorf("a client without a certificate: got %v, want ErrPeerRefused", err)
	}
}

// issueToken makes all later requests carry a token for all keys.
func issueToken(t *testing.T, all []*process) {
	all[0].await("GET", "/readyz", "", 200)
	db, err := skiff.Dial(t.Context(), []string{all[0].raft}, skiff.DialOptions{TLS: &skiff.TLS{SecretFile: all[0].secret}})
	require.NoError(t, err)
	defer db.Close()

	clustertest.GrantAllKeys(t, db)
	token, err := db.Cluster().NewToken(t.Context(), "app")
	require.NoError(t, err)
	for _, p := range all {
		p.token = token
	}
}

// Without a quorum, requests fail instead of hanging, and the survivor is live but not ready.
func loseQuorum(t *testing.T, all []*process) {
	for _, p := range all[1:] {
		p.signal(syscall.SIGKILL)
		p.wantExit(-1)
	}

	survivor := all[0]
	survivor.await("GET", "/readyz", "", 503)
	survivor.want("GET", "/healthz", "", 200)
	survivor.want("GET", "/accounts/0", "", 503)
	survivor.want("POST", "/counters/lost", "", 503)
	if metrics := survivor.want("GET", "/metrics", "", 200); !regexp.MustCompile(`(?m)^skiff_ready\{.*\} 0$`).
		MatchString(metrics) {
		t.Errorf("the metrics do not show the outage:\n%s", metrics)
	}

	for _, p := range all[1:] {
		p.start()
	}
	for _, p := range all {
		p.await("GET", "/readyz", "", 200)
	}
	all[1].want("GET", "/counters/lost", "", 404) // 503 guarantees that the write was not applied
}

// No increment through another process fails, is lost or counts twice during a rolling restart.
func restartOneByOne(t *testing.T, all []*process) {
	count := 0
	for i, p := range all {
		restarted, increments := make(chan struct{}), make(chan int, 1)
		go func() {
			for n := 1; ; n++ {
				if status, body := all[(i+1)%3].do("POST", "/counters/rolling", ""); status != 200 {
					t.Errorf("an increment while process %d restarts: got %d %s, want status 200", i, status, body)
				}
				select {
				case <-restarted:
					increments <- n
					return
				default:
				}
			}
		}()

		func() {
			defer func() { close(restarted); count += <-increments }()
			p.stop()
			p.start()
			p.await("GET", "/readyz", "", 200)
		}()
	}

	if got := all[0].want("GET", "/counters/rolling", "", 200); got != fmt.Sprintln(count) {
		t.Errorf("the counter is %s after %d increments", got, count)
	}
}

// After SIGTERM, a request in flight succeeds, and a watch is closed without delaying the exit.
func drain(t *testing.T, p *process) {
	watch, err := p.send("GET", "/watch?prefix=none", "")
	require.NoError(t, err)
	defer watch.Body.Close()
	if watch.StatusCode != http.StatusOK {
		t.Fatalf("the watch: %s", watch.Status)
	}

	conn, err := tls.Dial("tcp", p.http, p.client.Transport.(*http.Transport).TLSClientConfig)
	require.NoError(t, err)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	send := func(text string, want int) {
		t.Helper()
		fmt.Fprint(conn, text)
		if response, err := http.ReadResponse(responses, nil); err != nil || response.StatusCode != want {
			t.Fatalf("the request in flight: %v, %v, want status %d", response, err, want)
		}
	}

	send("PUT /accounts/late HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+p.token+
		"\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n", 100)
	p.signal(syscall.SIGTERM)
	_, _ = io.Copy(io.Discard, watch.Body) // returns once the shutdown has started
	send("{}", 204)
	p.wantExit(0)
}

// A process that finds damage exits with 1, and its next start repairs the replica. p must be
// stopped before the call.
func damage(t *testing.T, p *process) {
	tables, err := filepath.Glob(filepath.Join(p.dir, "state", "*", "*.ldb"))
	require.NoError(t, err)
	var path string
	var largest []byte
	for _, table := range tables {
		content, err := os.ReadFile(table)
		require.NoError(t, err)
		if len(content) > len(largest) {
			path, largest = table, content
		}
	}
	if len(largest) < accounts*1000 {
		t.Fatalf("none of %q has the accounts", tables)
	}

	largest[len(largest)/2] ^= 0xff
	require.NoError(t, os.WriteFile(path, largest, 0o600))

	p.start()
	clustertest.Until(t, "the damaged process exits", func() bool {
		for i := range accounts {
			if status, body := p.do("GET", fmt.Sprint("/accounts/", i), ""); status != 0 && status != 503 &&
				!strings.Contains(body, nameOf(i)) {
				t.Fatalf("account %d of a damaged replica: %d %s", i, status, body)
			}
		}
		return p.hasExited()
	})

	p.wantExit(1)
	p.start()
	p.await("GET", "/readyz", "", 200)
}

// process is one machine's program, which can be started several times.
type process struct {
	t               *testing.T
	http, raft, dir string
	secret, token   string // the cluster's secret file, and the access token of the requests
	args            []string
	client          *http.Client
	log             *os.File
	cmd             *exec.Cmd
	exited          chan struct{} // closed when cmd has exited
}

func newProcesses(t *testing.T) (all []*process) {
	ports, err := freeport.Find(6)
	require.NoError(t, err)
	address := func(i int) string { return fmt.Sprint("127.0.0.1:", ports[i]) }
	secret := filepath.Join(t.TempDir(), "cluster.secret")
	require.NoError(t, os.WriteFile(secret, []byte(secure.NewSecret()), 0o600))
	cas, err := secure.LoadSecrets(secret)
	require.NoError(t, err)

	for i := range 3 {
		p := &process{t: t, http: address(3 + i), raft: address(i), dir: t.TempDir(), secret: secret}
		p.client = clientTrusting(t, cas[0].PEM())
		p.args = []string{
			"-http", p.http, "-raft", p.raft, "-dir", p.dir, "-peers", address(0) + "," + address(1) + "," + address(2),
			"-secret-file", secret, "-timeout=1m",
		}

		p.log, err = os.Create(filepath.Join(t.TempDir(), "log"))
		require.NoError(t, err)
		t.Cleanup(func() {
			if p.exited != nil {
				<-p.exited // t.Context has killed it
			}
			if t.Failed() {
				log, _ := os.ReadFile(p.log.Name())
				t.Logf("process %d:\n%s", i, log)
			}
			p.log.Close()
		})

		all = append(all, p)
	}
	return all
}

// start returns when the process is live. Its flags override the usual ones.
func (p *process) start(flags ...string) {
	p.t.Helper()
	cmd, exited := exec.CommandContext(p.t.Context(), os.Args[0], slices.Concat(p.args, flags)...), make(chan struct{})
	cmd.Env, cmd.Stderr = append(os.Environ(), "EMBED_PROCESS=1"), p.log
	require.NoError(p.t, cmd.Start())
	p.cmd, p.exited = cmd, exited

	go func() {
		defer close(exited)
		_ = cmd.Wait() // wantExit checks the result
	}()

	clustertest.Until(p.t, "the process listens", func() bool {
		status, _ := p.do("GET", "/healthz", "")
		return status != 0 || p.hasExited()
	})
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(s))
}

func (p *process) stop() {
	p.t.Helper()
	p.signal(syscall.SIGTERM)
	p.wantExit(0)
}

// wantExit waits for the exit. The code of a killed process is -1.
func (p *process) wantExit(code int) {
	p.t.Helper()
	clustertest.Until(p.t, "the process exits", p.hasExited)
	if got := p.cmd.ProcessState.ExitCode(); got != code {
		p.t.Fatalf("exit code %d, want %d", got, code)
	}
}

func (p *process) send(method, path, body string) (*http.Response, error) {
	request, err := http.NewRequest(method, "https://"+p.http+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+p.token)
	return p.client.Do(request)
}

// do returns the status and the body of a response, or 0 and the error.
func (p *process) do(method, path, body string) (int, string) {
	response, err := p.send(method, path, body)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(text)
}

// want makes one request, and returns the body of the response.
func (p *process) want(method, path, body string, status int) string {
	p.t.Helper()
	got, text := p.do(method, path, body)
	if got != status {
		p.t.Fatalf("%s %s: %d %s, want %d", method, path, got, text, status)
	}
	return text
}

// await repeats a request until it has the status.
func (p *process) await(method, path, body string, status int) {
	p.t.Helper()
	clustertest.Until(p.t, fmt.Sprintf("%s %s gives %d", method, path, status), func() bool {
		got, _ := p.do(method, path, body)
		return got == status
	})
}

func (p *process) wantAccounts() {
	p.t.Helper()
	for i := range accounts {
		if body := p.want("GET", fmt.Sprint("/accounts/", i), "", 200); !strings.Contains(body, nameOf(i)) {
			p.t.Fatalf("account %d is %s, want the name %s", i, body, nameOf(i))
		}
	}
}
