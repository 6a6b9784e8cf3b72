package console

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var (
	picturesIn = flag.String("console.pictures", "", "make pictures of all examples in this `directory`")
	readme     = flag.Bool("console.readme", false, "make the picture in README.md again")
)

// browser returns the command for a headless browser.
func browser(ctx context.Context, t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			//nolint:gosec // the name is one of those above
			cmd := exec.CommandContext(ctx, path, "--headless", "--disable-gpu", "--disable-quic", "--no-first-run",
				"--disable-background-networking",
				"--disable-component-update", "--disable-sync", "--hide-scrollbars",
				"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", // it can reach only the test server
				"--user-data-dir="+t.TempDir())
			if os.Geteuid() == 0 { // it refuses to start otherwise
				cmd.Args = append(cmd.Args, "--no-sandbox")
			}
			cmd.Args = append(cmd.Args, args...)
			cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it stop its child processes
			cmd.WaitDelay = 10 * time.Second
			return cmd
		}
	}
	t.Skip("there is no browser here that runs without a screen: apt-get install chromium")
	return nil
}

// watched serves a page with an injected test script.
func watched(page http.Handler, script string, more map[string]http.HandlerFunc) *httptest.Server {
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch serve := more[r.URL.Path]; {
		case serve != nil:
			serve(w, r)
		case r.URL.Path == "/watch.js":
			w.Header().Set("Content-Type", "text/javascript")
			io.WriteString(w, script)
		case r.URL.Path == "/":
			page.ServeHTTP(unsized{w}, r)
			io.WriteString(w, `<script src="watch.js" defer></script>`)
		default:
			page.ServeHTTP(w, r)
		}
	}))
}

// unsized removes Content-Length from a response, so that a script can be appended.
type unsized struct{ http.ResponseWriter }

func (w unsized) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.ResponseWriter.WriteHeader(status)
}

// watch reports each title of a page, and the keys and links that it shows. It retries writing a
// key until each node has it, since an election can interrupt the write.
const watch = `{
const say = text => fetch("said", { method: "POST", body: text });
const keys = () => [...document.querySelectorAll(".keys")].map(e => e.textContent);
const input = document.getElementById("value");
const write = () => { input.value = "<i>green</i>"; document.querySelector("#play button").click(); };
setInterval(() => keys().every(k => k) || write(), 2000);
new MutationObserver(() => say(document.title)).observe(document.querySelector("title"), { childList: true });
const dashes = () => [...document.querySelectorAll("#still > path")].map(e => e.getAttribute("stroke-dasharray"));
new MutationObserver(() => say(keys().join(", ") + "; next: " + input.value + "; dashes: " + dashes()))
  .observe(document.getElementById("zones"), { childList: true, subtree: true });
}`

// openPage opens a page with a script in a browser, for the rest of the test. says waits until the
// script has posted a text with the given prefix to "said".
func openPage(t *testing.T, page http.Handler, script string) (says func(want string)) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(stop)

	cmd, said := browser(ctx, t, "--remote-debugging-port=0"), make(chan string, 100)
	server := watched(page, script, map[string]http.HandlerFunc{
		"/said": func(_ http.ResponseWriter, r *http.Request) {
			text, _ := io.ReadAll(r.Body)
			select {
			case said <- string(text):
			case <-r.Context().Done():
			}
		},
	})

	cmd.Args = append(cmd.Args, server.URL+"/")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		stop()
		_ = cmd.Wait() // fails because it was interrupted
		server.CloseClientConnections()
		server.Close()
	})

	return func(want string) {
		t.Helper()
		for begun, latest := time.Now(), ""; ; {
			select {
			case latest = <-said:
				if strings.HasPrefix(latest, want) {
					t.Logf("after %v: %s", time.Since(begun).Round(time.Millisecond), latest)
					return
				}
			case <-ctx.Done():
				t.Fatalf("want %q in the web UI, got %q", want, latest)
			}
		}
	}
}

// In a real browser, a key appears on each node, and is rendered as text. Healthy links are solid.
// The page reports a killed node, and recovers by itself when the node is back. It may take five
// polls for that, which is five seconds on an idle machine.
func TestPageInBrowser(t *testing.T) {
	testmode.OnlyFull(t)

	p := newPlayground(t)
	page := Play(p)
	var asked atomic.Int64
	says := openPage(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/state" {
			asked.Add(1)
		}
		page.ServeHTTP(w, r)
	}), watch)

	says("Skiff: Healthy: 3 of 3 voters are up")
	says("colour = <i>green</i>, colour = <i>green</i>, colour = <i>green</i>; next: <i>green</i> 2; dashes: none,none,none")

	leader := p.c.WaitLeader()
	before := asked.Load()
	require.NoError(t, p.Stop(leader))
	says(fmt.Sprintf("! Skiff: 1 of 3 voters down: node %d unreachable since ", leader+1))
	if n := asked.Load() - before; n > 5 {
		t.Errorf("the web UI needed %d polls, want at most 5", n)
	}

	require.NoError(t, p.Start(t.Context(), leader))
	says("Skiff: Healthy: 3 of 3 voters are up")
}

// watchDrawing reports each title with the ages of the event icons in seconds, by their position,
// and the filled share of the disk bar.
const watchDrawing = `{
const report = () => {
  const width = document.getElementById("curves").clientWidth, all = query => [...document.querySelectorAll(query)];
  const ages = all("#curves .event").map(e => Math.round(600 - (e.x.baseVal.value + 7) / width * 600));
  const [whole, ...parts] = all("#disk rect").map(e => e.getBoundingClientRect().width);
  const filled = Math.round(100 * parts.reduce((a, b) => a + b, 0) / whole);
  fetch("said", { method: "POST", body: document.title.slice(0, 14) + "; icons " + ages + "; disk " + filled });
  fetch("said", { method: "POST", body: document.title });
};
new MutationObserver(report).observe(document.querySelector("title"), { childList: true });
report(); // the first view may have come before this script
}`

// Icons of close events stay at their times, and the disk bar is filled. The page reports a frozen
// node while its poll is still pending, and not only after that has timed out.
func TestChartsAndFrozenNodeInBrowser(t *testing.T) {
	testmode.OnlyFull(t)

	s := three()
	v := newView(s, nil, exampleHistory(s), nil)
	var frozen atomic.Bool
	var abandoned atomic.Int64 // polls
	thawed := make(chan struct{})
	says := openPage(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if frozen.Load() {
			select {
			case <-thawed:
			case <-r.Context().Done():
				if r.URL.Path == "/state" {
					abandoned.Add(1)
				}
			}
		}
		if r.URL.Path == "/state" {
			writeJSON(w, v)
			return
		}
		pageHandler(nil).ServeHTTP(w, r)
	}), watchDrawing)

	says("Skiff: Healthy; icons 57,60,540; disk 62")

	frozen.Store(true)
	says("! Skiff: No data from this node since 14:13.")
	if abandoned.Load() > 0 {
		t.Error("the web UI waited for its poll to time out")
	}

	close(thawed)
	says("Skiff: Healthy")
}

// watchChanges shows a series of views, and reports the roles and the quorum counter after each.
const watchChanges = `const loading = setInterval(async () => {
  if (!v) return;
  clearInterval(loading);
  receive = () => {}; // only this script changes the view
  const all = query => [...document.querySelectorAll(query)], sleep = ms => new Promise(wake => setTimeout(wake, ms));
  const next = change => { const view = structuredClone(v); change(view); show(view); };
  const report = async () => {
    while (flights.length) await sleep(50);
    const filled = all(".count:not([hidden]) rect:not([fill=none])").length;
    await fetch("said", { method: "POST", body: all(".role").map(e => e.textContent) + "; filled " + filled });
  };

  next(view => view.Members.push({ ...view.Members[0], Title: "replica", Votes: false }));
  begin(false);
  while (!all("#moving *").length) await sleep(10);
  next(view => view.Members.pop());
  await new Promise(requestAnimationFrame);
  next(view => view.Term++);
  await report();

  begin(false);
  await report();
  next(view => view.Members[0].Reached = false);
  await report();
}, 100);`

// The animation survives the removal of a member to which a write is in flight. After an animation,
// the quorum counter shows the voters that the leader reaches now.
func TestMembersChangeInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	says := openPage(t, pageOf(newView(three(), nil, newHistory(), nil)), watchChanges)
	says("follower,leader,follower; filled 3")
	says("follower,leader,follower; filled 2")
}

// A proxy's refusal is shown with its status.
func TestRefusedPollInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/state", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	mux.Handle("/", pageHandler(nil))

	const watchCause = `setInterval(() => fetch("said", { method: "POST", body: document.title.split(": ").at(-1) }), 100);`
	openPage(t, mux, watchCause)("HTTP status 403.")
}

// watchSelection selects a commit index in the table. It then shows a view with other indices and a
// new first row, and reports the selection and the column. It does so again without the selection.
const watchSelection = `const loading = setInterval(async () => {
  if (!v) return;
  clearInterval(loading);
  receive = () => {}; // only this script changes the view
  const column = v.Table[0].indexOf("commit index");
  const cells = () => [...document.querySelectorAll("tbody tr")].map(tr => tr.cells[column]);
  const report = () => fetch("said", { method: "POST", body: getSelection() + "; " + cells().map(e => e.textContent).join(" ") });

  $("all").open = true;
  getSelection().selectAllChildren(cells()[1]);
  const next = structuredClone(v);
  next.Table.splice(1, 0, ["new", ...next.Table[1].slice(1)]);
  next.Table.slice(1).forEach(row => row[column] = "9");
  show(next);
  await report();

  getSelection().removeAllRanges();
  next.Table.splice(2, 1);
  show(next);
  await report();

  getSelection().selectAllChildren(cells()[1].parentElement);
  next.Table[2][1] = "unreachable";
  show(next);
  await fetch("said", { method: "POST", body: "role " + cells()[1].parentElement.cells[1].textContent });
}, 100);`

// A selected cell keeps its text, and all others are updated. A member's new role is always shown.
func TestSelectionSurvivesInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	says := openPage(t, pageOf(newView(three(), nil, newHistory(), nil)), watchSelection)
	says("48,211,904; 9 9 48,211,904 9")
	says("; 9 9 9")
	says("role unreachable")
}

// watchControls resizes the window while a button has the focus. It then writes a key, and reports
// the hints.
const watchControls = `const loading = setInterval(async () => {
  if (v?.Sign !== "ok") return;
  clearInterval(loading);
  const say = text => fetch("said", { method: "POST", body: text });
  document.querySelector(".cut").focus();
  dispatchEvent(new Event("resize"));
  const low = [...document.querySelectorAll("button")].filter(b => b.offsetHeight < 24);
  await say(document.activeElement.getAttribute("aria-label") + "; too low: " + low.length);

  document.querySelector("#play button").click();
  await say($("hint").textContent);
  setInterval(() => say($("hint").textContent), 100);
}, 100);`

func TestPlaygroundControlsInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := three()
	s.playground = true
	v := newView(s, nil, newHistory(), nil)
	mux := http.NewServeMux()
	mux.HandleFunc("/change", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, v) })
	mux.Handle("/", pageOf(v))

	says := openPage(t, mux, watchControls)
	says("Disconnect db-1 and db-2; too low: 0")
	says("Writing colour: waiting for a quorum")
	says("Committed: colour = green")
}

// watchDetails reports the title, the folded members, the errors, and the chart of failed writes.
const watchDetails = `setInterval(() => {
  const texts = query => [...document.querySelectorAll(query)].map(e => e.textContent).join("");
  const bars = document.querySelector(".failures")?.getAttribute("d").match(/M/g)?.length;
  const details = [document.title.split(":")[0], texts("#folded"), texts(".error"), texts(".failed"), bars + " bars"];
  fetch("said", { method: "POST", body: details.join("; ") });
}, 100);`

func TestDetailsInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := withPods(28).kill(3, 3)
	s.self.Address += "/http-path/orders"
	s.members[0].writesFail = true

	says := openPage(t, pageOf(newView(s, nil, exampleHistory(s), nil)), watchDetails)
	says("! Skiff orders; 27 read replicas in sync; connection refused; + 400 failed; 31 bars")
}

// watchCount reports the leader's quorum counter.
const watchCount = `setInterval(() => {
  const count = document.querySelector(".count:not([hidden])");
  const filled = count?.querySelectorAll("rect:not([fill=none])").length;
  fetch("said", { method: "POST", body: filled + " filled, label [" + count?.textContent + "]" });
}, 100);`

// A voter that receives a snapshot does not count in the diagram's quorum, and no write is called
// committed below a headline that says otherwise.
func TestBlockedWritesInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := three().hang(1) // the leader
	sendSnapshot(&s.members[2])

	openPage(t, pageOf(newView(s, nil, newHistory(), nil)), watchCount)("1 filled, label []")
	openPage(t, pageOf(newView(three().hang(1), nil, newHistory(), nil)), watchCount)("2 filled, label []")
}

// pageOf returns a page whose view never changes.
func pageOf(v *view) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/state", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, v) })
	mux.Handle("/", pageHandler(nil))
	return mux
}

// watchNames lays the members out in many widths, and reports those in which a name takes two lines.
const watchNames = `const loading = setInterval(() => {
  if (!v) return;
  clearInterval(loading);
  const broken = [];
  for (let width = 360; width < 2400; width += 20) {
    $("picture").parentElement.style.cssText = "max-width: none; width: " + width + "px";
    build();
    const names = [...document.querySelectorAll(".name b")];
    if (names.some(b => b.offsetHeight > 2 * parseFloat(getComputedStyle(b).fontSize))) broken.push(width);
  }
  fetch("said", { method: "POST", body: parts.length + " names, broken at [" + broken + "]" });
}, 100);`

func TestAddressesStayOnOneLineInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := withPods(12)
	for i := range s.members {
		s.members[i].Voter = true // so that none is folded
	}
	openPage(t, pageOf(newView(s, nil, exampleHistory(s), nil)), watchNames)("15 names, broken at []")
}

// watchCharts reports the charts' opacity and their current values.
const watchCharts = `setInterval(() => {
  const values = new Set([...document.querySelectorAll("#curves .value")].map(e => e.textContent));
  fetch("said", { method: "POST", body: getComputedStyle($("curves")).opacity + "; " + [...values] + "." });
}, 100);`

func TestChartsOfAFailedNodeInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := three()
	h := exampleHistory(s)
	s.members, s.self.State = nil, skiff.StateFailed
	openPage(t, pageOf(newView(s, nil, h, nil)), watchCharts)("0.4; not measured.")
}

// watchDoubleClicks double-clicks two buttons, and reports the requests. After the server has closed,
// it writes a key, and reports the headline and the hint.
const watchDoubleClicks = `const loading = setInterval(async () => {
  if (!v) return;
  clearInterval(loading);
  const realFetch = fetch, say = text => realFetch("said", { method: "POST", body: text }), actions = [];
  fetch = (url, options) => { if (options?.body) actions.push(options.body.get("do")); return realFetch(url, options); };
  for (const button of [parts[0].button, parts.cuts["0-1"]]) {
    for (const detail of [1, 2]) button.dispatchEvent(new MouseEvent("click", { detail }));
  }
  await say(actions + ".");

  while (!document.body.className) await new Promise(wake => setTimeout(wake, 50));
  document.querySelector("#play button").click();
  setInterval(() => say(document.title + " " + $("hint").textContent), 100);
}, 100);`

func TestDoubleClickAndEndOfDemoInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := three()
	s.playground = true
	v := newView(s, nil, newHistory(), nil)
	var ended atomic.Bool
	says := openPage(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case ended.Load():
			panic(http.ErrAbortHandler) // closes the connection
		case r.URL.Path == "/change":
			writeJSON(w, v)
		default:
			pageOf(v).ServeHTTP(w, r)
		}
	}), watchDoubleClicks)

	says("stop,cut.")
	ended.Store(true)
	says("! Skiff: The demo has ended. Nothing has changed: the demo has ended.")
}

// watchRows reports the state in each row of the member table that has the colour of errors.
const watchRows = `setInterval(() => {
  const colour = e => getComputedStyle(e).color, error = document.querySelector(".error");
  const rows = [...$("rows").rows].filter(tr => colour(tr.cells[0]) === colour(error));
  fetch("said", { method: "POST", body: rows.map(tr => tr.cells[2].textContent) + "." });
}, 100);`

func TestRowOfADeadReplicaInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	s := withPods(12).kill(3, 7)
	openPage(t, pageOf(newView(s, nil, newHistory(), nil)), watchRows)("since 14:10: connection refused.")
}

// watchPorts lays the page out in many widths, and reports how often a port takes two lines.
const watchPorts = `const loading = setInterval(() => {
  if (!v) return;
  clearInterval(loading);
  let broken = 0, ports = 0;
  for (let width = 320; width < 1000; width += 16) {
    document.body.style.width = width + "px";
    build();
    show(v);
    for (const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT); texts.nextNode();) {
      for (const { index } of texts.currentNode.data.matchAll(/:9490/g)) {
        const range = new Range();
        range.setStart(texts.currentNode, index);
        range.setEnd(texts.currentNode, index + 5);
        ports++;
        if (new Set([...range.getClientRects()].map(r => r.top)).size > 1) broken++;
      }
    }
  }
  fetch("said", { method: "POST", body: ports ? broken + " broken" : "no ports" });
}, 100);`

func TestPortsStayOnOneLineInBrowser(t *testing.T) {
	testmode.OnlyFull(t)
	const domain = ".skiff.production.svc.cluster.local"
	s := example("skiff0"+domain, "skiff1"+domain, "skiff2"+domain).kill(10, 2)
	s.members[2].Error = "dial skiff2" + domain + ":9490: connection refused"
	openPage(t, pageOf(newView(s, nil, exampleHistory(s), nil)), watchPorts)("0 broken")
}

// picture takes a screenshot of a page after a delay.
func picture(
	t *testing.T, server *httptest.Server, width, height int, scheme string, after time.Duration, file string,
) {
	t.Helper()
	defer server.Close()
	defer server.CloseClientConnections()

	commands, toBrowser, err := os.Pipe()
	require.NoError(t, err)
	fromBrowser, answers, err := os.Pipe()
	require.NoError(t, err)
	cmd := browser(t.Context(), t, "--remote-debugging-pipe")
	cmd.ExtraFiles = []*os.File{commands, answers} // as file descriptors 3 and 4
	require.NoError(t, cmd.Start())
	commands.Close()
	answers.Close()

	lines, session := bufio.NewReader(fromBrowser), ""
	call := func(method string, params map[string]any) (result struct{ TargetID, SessionID, Data string }) {
		t.Helper()
		command, _ := json.Marshal(map[string]any{"id": 1, "sessionId": session, "method": method, "params": params})
		if session == "" {
			command, _ = json.Marshal(map[string]any{"id": 1, "method": method, "params": params})
		}
		toBrowser.Write(append(command, 0))

		for {
			line, err := lines.ReadBytes(0)
			if err != nil {
				t.Fatalf("%s: %v", method, err)
			}
			var answer struct {
				ID     int
				Result *struct{ TargetID, SessionID, Data string }
				Error  any
			}
			if err := json.Unmarshal(line[:len(line)-1], &answer); err != nil || answer.Error != nil {
				t.Fatalf("%s: %v %s", method, err, line)
			}
			if answer.ID != 0 {
				return *answer.Result
			}
		}
	}

	target := call("Target.createTarget", map[string]any{"url": "about:blank"}).TargetID
	session = call("Target.attachToTarget", map[string]any{"targetId": target, "flatten": true}).SessionID
	call("Emulation.setDeviceMetricsOverride", map[string]any{
		"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false,
	})
	call("Emulation.setEmulatedMedia", map[string]any{
		"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}},
	})
	call("Page.navigate", map[string]any{"url": server.URL + "/"})
	time.Sleep(after) // lets the animation advance

	data, err := base64.StdEncoding.DecodeString(call("Page.captureScreenshot", nil).Data)
	if err == nil {
		err = os.WriteFile(file, data, 0o600)
	}
	require.NoError(t, err)

	session = ""
	call("Browser.close", nil)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	toBrowser.Close()
	fromBrowser.Close()
}

// TestPictures takes screenshots of all examples, for review after a change of the page:
//
//	go test ./console -run Pictures -console.pictures /tmp/pictures
func TestPictures(t *testing.T) {
	if *picturesIn == "" {
		t.Skip("makes pictures with -console.pictures DIRECTORY")
	}
	require.NoError(t, os.MkdirAll(*picturesIn, 0o700))
	for _, e := range examples {
		t.Run(e.name, func(t *testing.T) {
			s := e.of()
			v := newView(s, nil, exampleHistory(s), [][2]string{{"mirror archive", "up to date"}, {"12 leases", ""}})
			server := func() *httptest.Server {
				return watched(pageHandler(nil), "", map[string]http.HandlerFunc{
					"/state": func(w http.ResponseWriter, _ *http.Request) { v.Written++; writeJSON(w, v) },
				})
			}

			file := filepath.Join(*picturesIn, strings.ReplaceAll(e.name, " ", "-"))
			picture(t, server(), 1280, 900, "light", 2*time.Second, file+"-wide.png")
			picture(t, server(), 1280, 900, "dark", 2*time.Second, file+"-dark.png")
			picture(t, server(), 360, 1300, "light", 2*time.Second, file+"-narrow.png")
			picture(t, server(), 360, 1300, "dark", 2*time.Second, file+"-narrow-dark.png")
		})
	}
}

// pauseWrite writes a key, and stops the animation while the write is on its way to the followers.
const pauseWrite = `const loading = setInterval(() => {
  if (!(v?.Leader >= 0)) return;
  clearInterval(loading);
  requestAnimationFrame = () => drawMoving(round.at + 900);
  document.querySelector("#play button").click();
}, 100);`

// TestPictureOfReadme regenerates the screenshot in README.md, with a write in flight:
//
//	go test ./console -run PictureOfReadme -console.readme
func TestPictureOfReadme(t *testing.T) {
	const file = "../docs/console.png"
	if *readme {
		p := newPlayground(t)
		// the node in the middle of the diagram
		if err := p.nodes[0].TransferLeadership(t.Context(), p.c.Addrs[1]); err != nil {
			t.Fatal(err)
		}
		clustertest.MustPut(t, p.nodes[0].DB(), "greeting", "hello")
		picture(t, watched(Play(p), pauseWrite, nil), 1120, 675, "light", 10*time.Second, file)
	}

	info, err := os.Stat(file)
	if err != nil {
		t.Fatalf("README.md needs its picture: %v", err)
	}
	if info.Size() > 200_000 {
		t.Errorf("the picture in README.md has %d bytes, want at most 200,000", info.Size())
	}
}
