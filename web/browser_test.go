package web_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// In a real browser, examples/http/users.html shows the existing keys, and then each change. The
// reverse proxy returns 502 while the node restarts.
func TestPageInBrowser(t *testing.T) {
	testmode.OnlyDeep(t)
	browser := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			browser = path
		}
	}
	if browser == "" {
		t.Skip("there is no browser here that runs without a screen")
	}

	page, err := os.ReadFile("../examples/http/users.html")
	require.NoError(t, err)

	db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
	clustertest.MustPut(t, db, "user/1", "<b>Ada</b>")
	clustertest.MustPut(t, db, "user/2", "Grace")
	api, shown, restarts := openHandler(db, web.Options{}), make(chan string, 10), make(chan struct{}, 10)
	var away atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/page":
			_, _ = w.Write(page)
			_, _ = io.WriteString(w, `<script>new MutationObserver(() => fetch("/shown", {method: "POST", body: list.innerHTML}))`+
				`.observe(list, {childList: true})</script>`)
		case "/shown":
			body, _ := io.ReadAll(r.Body)
			shown <- string(body)
		default:
			if away.Load() && r.URL.Path == "/watch" {
				w.WriteHeader(http.StatusBadGateway)
				restarts <- struct{}{}
				return
			}
			api.ServeHTTP(w, r)
		}
	}))

	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	//nolint:gosec // the name is one of those above
	cmd := exec.CommandContext(ctx, browser, "--headless=new", "--disable-gpu", "--disable-quic",
		"--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--disable-sync",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", // it can reach only the test server
		"--user-data-dir="+t.TempDir(), "--remote-debugging-port=0")
	if os.Geteuid() == 0 { // it refuses to start otherwise
		cmd.Args = append(cmd.Args, "--no-sandbox")
	}
	cmd.Args = append(cmd.Args, server.URL+"/page")
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it stop its child processes
	cmd.WaitDelay = 10 * time.Second
	require.NoError(t, cmd.Start())

	defer func() {
		stop()
		_ = cmd.Wait() // fails because it was interrupted
		server.CloseClientConnections()
		server.Close()
	}()

	expect := func(want string) { // skips other states: a snapshot starts with an empty list
		t.Helper()
		for got := "nothing"; got != want; {
			select {
			case got = <-shown:
			case <-ctx.Done():
				t.Fatalf("the page shows %q, want %q", got, want)
			}
		}
	}

	outage := func(meanwhile func()) {
		t.Helper()
		away.Store(true)
		for len(restarts) > 0 {
			<-restarts
		}
		server.CloseClientConnections()

		select {
		case <-restarts:
		case <-ctx.Done():
			t.Fatal("the browser did not reconnect")
		}

		meanwhile()
		away.Store(false)
	}

	expect("<li>&lt;b&gt;Ada&lt;/b&gt;</li><li>Grace</li>")
	clustertest.MustPut(t, db, "user/3", "Joan")
	expect("<li>&lt;b&gt;Ada&lt;/b&gt;</li><li>Grace</li><li>Joan</li>")
	require.NoError(t, db.Delete([]byte("user/2"), nil))
	expect("<li>&lt;b&gt;Ada&lt;/b&gt;</li><li>Joan</li>")

	server.CloseClientConnections() // the browser reconnects by itself
	clustertest.MustPut(t, db, "user/4", "Mary")
	expect("<li>&lt;b&gt;Ada&lt;/b&gt;</li><li>Joan</li><li>Mary</li>")

	outage(func() { clustertest.MustPut(t, db, "user/5", "Alan") })
	expect("<li>&lt;b&gt;Ada&lt;/b&gt;</li><li>Joan</li><li>Mary</li><li>Alan</li>")
	outage(func() {
		for _, key := range []string{"user/1", "user/3", "user/4", "user/5"} {
			require.NoError(t, db.Delete([]byte(key), nil))
		}
	})
	expect("")
}
