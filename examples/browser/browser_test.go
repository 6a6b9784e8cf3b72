package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/examples/browser/internal/democert"
)

// The test follows the steps in README.md.
func TestNotesInBrowser(t *testing.T) {
	devTools := startBrowser(t)
	address, stop := startExample(t, run)
	writer := openTab(t, devTools, address)
	reader := openTab(t, devTools, address)
	writer.await("status", "Connected")
	reader.await("status", "Connected")

	writer.put("<b>first</b>")
	reader.await("notes", "greeting: <b>first</b>")
	reader.click("get")
	reader.await("result", "Value: <b>first</b>")

	t.Log("an offline tab reads its copy, and catches up afterwards")
	reader.click("offline")
	reader.await("status", "Disconnected")
	writer.put("second")
	writer.await("notes", "greeting: second")
	reader.click("getLocal")
	reader.await("result", "Value: <b>first</b>")
	reader.click("offline")
	reader.await("notes", "greeting: second")
	reader.await("status", "Connected")

	t.Log("a tab needs the token")
	origin, _, _ := strings.Cut(address, "#")
	openTab(t, devTools, origin).await("status", "no token")
	openTab(t, devTools, origin+"#token=wrong").await("status", "unknown or revoked")

	t.Log("reads go on without the gateway and the node")
	stop()
	reader.await("status", "Disconnected")
	reader.click("getLocal")
	reader.await("result", "Value: second")
}

// The tab has to compare its copy with the cluster, and finds more deletions than a mirror accepts
// by default.
func TestCatchUpWithoutHistoryInBrowser(t *testing.T) {
	devTools := startBrowser(t)
	ctx := t.Context()
	dir := t.TempDir()
	page, err := buildPage(ctx, dir)
	check(t, err)
	tls, err := democert.Create(dir)
	check(t, err)

	nodeAddress, err := freeAddress()
	check(t, err)
	node, err := skiff.New(nodeAddress, skiff.Options{
		InMemory:     true,
		TLS:          tls,
		TrailingLogs: 1,
	})
	check(t, err)
	check(t, node.Start(ctx))
	defer node.Stop(context.Background())

	db := node.DB()
	token, err := newVisitorToken(ctx, db.Cluster())
	check(t, err)
	address, _ := startExample(t, func(ctx context.Context, out io.Writer) error {
		return serve(ctx, site{page: page, node: nodeAddress, caFile: tls.CAFile}, token, out)
	})

	check(t, db.Put([]byte("notes/old"), []byte("text"), nil))
	reader := openTab(t, devTools, address)
	reader.await("notes", "old: text")

	reader.click("offline")
	reader.await("status", "Disconnected")
	check(t, db.Delete([]byte("notes/old"), nil))
	for range 10 { // more than TrailingLogs
		check(t, db.Put([]byte("notes/new"), []byte("text"), nil))
	}
	check(t, node.Snapshot(ctx))

	reader.click("offline")
	reader.await("status", "Connected")
	reader.await("notes", "new: text")
	if notes := reader.evaluate("notes", "textContent"); notes != "new: text" {
		t.Errorf("the copy has %q, want only the new note", notes)
	}
}

// startExample runs the command, and returns the address that it prints.
func startExample(t *testing.T, command func(context.Context, io.Writer) error) (address string, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	printed, out := io.Pipe()
	go func() { out.CloseWithError(command(ctx, out)) }()
	stop = func() {
		cancel()
		io.Copy(io.Discard, printed) // waits for the command
	}
	t.Cleanup(stop)

	_, err := fmt.Fscanln(printed, &address)
	check(t, err)
	return address, stop
}

func findBrowser(t *testing.T) string {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("neither Chromium nor Chrome is installed")
	return ""
}

// startBrowser starts a headless browser, and returns the HOST:PORT of its DevTools protocol.
// Outside the deep checks, it skips the test.
func startBrowser(t *testing.T) string {
	if os.Getenv("SKIFF_TEST_DEEP") == "" {
		t.Skip("it builds the page and starts a browser; set SKIFF_TEST_DEEP=1")
	}

	cmd := exec.CommandContext(t.Context(), findBrowser(t),
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", // it can reach only loopback
		"--user-data-dir="+t.TempDir(), "--remote-debugging-port=0", "about:blank")
	if os.Geteuid() == 0 { // it refuses to start otherwise
		cmd.Args = append(cmd.Args, "--no-sandbox")
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it stop its child processes
	cmd.WaitDelay = 10 * time.Second

	log, stderr := io.Pipe()
	cmd.Stderr = stderr
	go func() { stderr.CloseWithError(cmd.Run()) }()
	t.Cleanup(func() { io.Copy(io.Discard, log) }) // waits for the exit

	lines := bufio.NewScanner(log)
	for lines.Scan() {
		if url, ok := strings.CutPrefix(lines.Text(), "DevTools listening on ws://"); ok {
			go io.Copy(io.Discard, log)
			host, _, _ := strings.Cut(url, "/")
			return host
		}
		t.Log(lines.Text())
	}
	t.Fatalf("the browser has exited: %v", lines.Err())
	return ""
}

// tab controls a browser tab through the DevTools protocol.
type tab struct {
	t      *testing.T
	socket *websocket.Conn
}

func openTab(t *testing.T, devTools, address string) tab {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+devTools+"/json/new", nil)
	check(t, err)
	response, err := http.DefaultClient.Do(request)
	check(t, err)
	defer response.Body.Close()

	var target struct{ WebSocketDebuggerURL string }
	check(t, json.NewDecoder(response.Body).Decode(&target))
	socket, _, err := websocket.Dial(t.Context(), target.WebSocketDebuggerURL, nil)
	check(t, err)
	t.Cleanup(func() { socket.CloseNow() })

	b := tab{t: t, socket: socket}
	b.call("Page.navigate", map[string]string{"url": address})
	return b
}

// call returns the string that a method has evaluated, or "". No events are enabled, so the next
// message is the reply.
func (b tab) call(method string, params map[string]string) string {
	check(b.t, wsjson.Write(b.t.Context(), b.socket, map[string]any{"id": 1, "method": method, "params": params}))
	var reply struct {
		Result struct{ Result struct{ Value string } }
	}
	check(b.t, wsjson.Read(b.t.Context(), b.socket, &reply))
	return reply.Result.Result.Value
}

// evaluate runs JavaScript on an element, as in evaluate("put", "click()").
func (b tab) evaluate(id, member string) string {
	expression := fmt.Sprintf("document.getElementById(%q).%s", id, member)
	return b.call("Runtime.evaluate", map[string]string{"expression": expression})
}

func (b tab) click(id string) { b.evaluate(id, "click()") }

func (b tab) put(text string) {
	b.t.Helper()
	b.evaluate("text", fmt.Sprintf("value = %q", text))
	b.click("put")
	b.await("result", "Committed")
}

// await polls until the text of an element contains want.
func (b tab) await(id, want string) {
	b.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for now := range time.Tick(50 * time.Millisecond) {
		got := b.evaluate(id, "textContent")
		if strings.Contains(got, want) {
			return
		}
		if now.After(deadline) {
			b.t.Fatalf("#%s shows %q, want %q", id, got, want)
		}
	}
}
