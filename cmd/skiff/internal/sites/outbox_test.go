package sites_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/outbox"
)

// Unlike load, the outbox has no way to escape a CR, so only that of a CRLF is part of the line end.
func TestOutboxLinesKeepTheirCR(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "outbox")
	c := clitest.Single(t)

	key := c.With("a\r\r\n").OK(t, "outbox", "put", "--dir", dir, "--prefix", "s/", "--lines")
	c.OK(t, "outbox", "flush", "--dir", dir)
	if got, want := c.OK(t, "get", strings.TrimSpace(key), "-o", "raw"), "a\r"; got != want {
		t.Errorf("the event is %q, want %q", got, want)
	}
}

// Events are stored without a connection, and delivered by the next command that can connect.
func TestOutbox(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	dir := filepath.Join(t.TempDir(), "outbox")
	c := clitest.On(addresses...)

	keys := (&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "--prefix", "s/", "a")
	keys += c.With("\ufeffb\r\n\r\nc").OK(t, "outbox", "put", "--dir", dir, "--lines")
	if got := c.OK(t, "outbox", "status", "--dir", dir, "-o", "json"); !strings.HasPrefix(got, `{"pending":3,"bytes":3,"oldest":"2`) {
		t.Errorf("the status is %s, want 3 pending events of 3 bytes in total, and the time of the oldest", got)
	}

	if r := c.Run(t, "outbox", "flush", "--dir", dir, "--timeout", "100ms"); r.Code != 6 {
		t.Errorf("flush without a node: got %+v, want exit code 6", r)
	}

	if r := c.With("d\ntoo large\ne").Run(t, "outbox", "put", "--dir", dir, "--lines", "--max-event", "5"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "standard input:2: ") || strings.Count(r.Stdout, "\n") != 1 {
		t.Errorf("a large line: got %+v, want exit code 1, an error at line 2, and the key of line 1", r)
	} else {
		keys += r.Stdout
	}
	if r := c.Run(t, "outbox", "put", "--dir", dir, ""); r.Code != 2 {
		t.Errorf("an empty event: got %+v, want exit code 2", r)
	}

	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true})
	c.OK(t, "outbox", "flush", "--dir", dir)
	var want strings.Builder
	for i, key := range strings.Fields(keys) {
		fmt.Fprintf(&want, "%s\t%c\n", key, "abcd"[i])
	}
	if got := c.OK(t, "scan"); got != want.String() || strings.Count("\n"+got, "\ns/") != 4 {
		t.Errorf("the cluster has\n%swant\n%s", got, &want)
	}

	if got := c.OK(t, "outbox", "status", "--prefix", "s"); !strings.Contains(got, "\n\"s/\"") {
		t.Errorf("the outboxes are %s, want one with the prefix s/", got)
	}
	if got := c.OK(t, "outbox", "status", "--prefix", "t", "-o", "json"); got != "[]\n" {
		t.Errorf("the outboxes under another prefix are %s, want none", got)
	}
}

// The directory of an outbox may also contain the user's own files.
func TestOutboxKeepsOtherFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	note := filepath.Join(dir, "waiting")
	require.NoError(t, os.WriteFile(note, []byte("a note"), 0o600))
	(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "event")
	if _, err := os.Stat(note); err != nil {
		t.Error(err)
	}
}

// Only the end of the input ends "outbox put --lines" with success, not an error that wraps io.EOF.
func TestOutboxPutReportsWrappedEOF(t *testing.T) {
	t.Parallel()
	e := &cli.Env{
		Stdin:  io.MultiReader(strings.NewReader("a\n"), iotest.ErrReader(fmt.Errorf("read: %w", io.EOF))),
		Stdout: io.Discard,
		Stderr: io.Discard,
		Getenv: func(string) string { return "" },
		Open: func(context.Context, []string, skiff.DialOptions) (*skiff.DB, func(), error) {
			return nil, nil, skiff.ErrUnreachable
		},
	}

	code := root.Run(t.Context(), e, []string{"outbox", "put", "--dir", t.TempDir(), "--lines"})

	if code != 1 {
		t.Errorf("got exit code %d, want 1", code)
	}
}

// silentNode returns an address that accepts connections, but never responds.
func silentNode(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// Concurrent commands all store their events, even while a delivery waits for an unresponsive node.
func TestConcurrentOutboxPuts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "outbox")
	c := clitest.On(silentNode(t))
	begun := time.Now()
	var all sync.WaitGroup
	for i := range 40 {
		all.Go(func() {
			if r := c.Run(t, "outbox", "put", "--dir", dir, strconv.Itoa(i)); r.Code != 0 {
				t.Errorf("put %d: got %+v, want exit code 0", i, r)
			}
		})
	}
	all.Wait()
	if took := time.Since(begun); took > 30*time.Second { // a second of delivery per command would take 40 s
		t.Errorf("the puts took %v, want at most 30s", took)
	}
	if got := c.OK(t, "outbox", "status", "--dir", dir, "-o", "json"); !strings.HasPrefix(got, `{"pending":40,`) {
		t.Errorf("the status is %s, want 40 pending events", got)
	}
}

// A flush keeps the outbox for 2 s, and a slow disk adds the syncs of opening and closing it.
func TestOutboxPutWaitsForSlowHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlives Close by a second
		dir := filepath.Join(t.TempDir(), "outbox")
		holder, err := outbox.Open(dir, func(context.Context) (*skiff.DB, error) { return nil, skiff.ErrUnreachable }, outbox.Options{})
		require.NoError(t, err)
		var closing sync.WaitGroup
		defer closing.Wait()
		closing.Go(func() {
			time.Sleep(4 * time.Second)
			if err := holder.Close(); err != nil {
				t.Error(err)
			}
		})
		(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "event")
	})
}

// A flush yields the outbox to other commands, and still fails after --timeout without a
// connection.
func TestOutboxFlushYields(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1) // nothing listens there, so flush retries
	require.NoError(t, err)
	dir := filepath.Join(t.TempDir(), "outbox")
	(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "0")
	flush := clitest.On(addresses...).Start(t, "outbox", "flush", "--dir", dir, "--timeout", "6s")
	flush.Mute()

	puts := 1
	for ended := false; !ended; puts++ {
		(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "event")
		select {
		case code := <-flush.Code:
			ended = true
			if code != 6 {
				t.Errorf("flush ends with code %d, want 6", code)
			}
		case <-time.After(500 * time.Millisecond): // pause between two competing commands
		}
	}

	if got := (&clitest.CLI{}).OK(t, "outbox", "status", "--dir", dir, "-o", "json"); !strings.HasPrefix(
		got, fmt.Sprintf(`{"pending":%d,`, puts),
	) {
		t.Errorf("the status is %s, want %d events", got, puts)
	}
}

// A flush delivers events over a slow connection, even if other commands constantly wait for the
// outbox.
func TestOutboxFlushOverSlowConnection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true})
	dir := filepath.Join(t.TempDir(), "outbox")
	(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "0")

	slowly := func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
		select {
		case <-time.After(500 * time.Millisecond):
			return cli.Dial(ctx, nodes, o)
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}

	c, code := clitest.On(addresses...), make(chan int, 1)
	go func() {
		e := &cli.Env{
			Stdin:  strings.NewReader(""),
			Stdout: io.Discard,
			Stderr: io.Discard,
			Getenv: func(name string) string { return c.Getenv[name] },
			Open:   slowly,
		}
		code <- root.Run(t.Context(), e, []string{"outbox", "flush", "--dir", dir})
	}()

	for range 50 {
		(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", dir, "event")
		select {
		case code := <-code:
			if code != 0 {
				t.Errorf("flush: got exit code %d, want 0", code)
			}
			return
		case <-time.After(100 * time.Millisecond): // pause between two competing commands
		}
	}
	t.Error("flush delivers nothing")
}

// post sends an event, and returns the status and the decoded response.
func post(t *testing.T, address, event string) (status int, answer map[string]string) {
	t.Helper()
	response, err := http.Post("http://"+address, "", strings.NewReader(event))
	require.NoError(t, err)
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		t.Error(err)
	}
	return response.StatusCode, answer
}

func TestOutboxServe(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	dir := filepath.Join(t.TempDir(), "outbox")
	c := clitest.On(addresses...)
	s := c.Start(t, "outbox", "serve", "--dir", dir, "--http", "127.0.0.1:0", "--max-event", "4", "--max-bytes", "205B")
	address := s.HTTPAddress(t)
	s.Mute()

	status, answer := post(t, address, "ab")
	key := answer["key"]
	if status != 201 || key == "" {
		t.Errorf("an event: got %d %s, want status 201 and a key", status, answer)
	}

	for event, want := range map[string]int{"": 400, "large": 413, "full": 507} {
		if status, answer := post(t, address, event); status != want || answer["error"] == "" {
			t.Errorf("%q: %d %s, want %d", event, status, answer, want)
		}
	}

	if status, body := clitest.Fetch(t, "http://"+address+"/status"); status != 200 ||
		!strings.HasPrefix(body, `{"pending":1,"bytes":2,"oldest":"2`) {
		t.Errorf("/status: got %d %s, want status 200, 1 pending event of 2 bytes, and its time", status, body)
	}
	if r := c.Run(t, "outbox", "put", "--dir", dir, "c"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "in use") || !strings.Contains(r.Stderr, "POST") {
		t.Errorf("another process: got %+v, want exit code 1 with 'in use' and 'POST'", r)
	}

	node := clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true})
	for commit, err := range node.DB().Watch(clitest.Bounded(t), nil, skiff.WithState()) {
		require.NoError(t, err)
		if len(commit.Changes) > 0 {
			if got := commit.Changes[0]; string(got.Key) != key || string(got.Value) != "ab" {
				t.Errorf("%s has arrived as %s, want %s", got.Value, got.Key, key)
			}
			break
		}
	}

	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}
