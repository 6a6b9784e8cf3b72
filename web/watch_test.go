package web_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/web"
)

// watched returns the output that a client with an Accept header receives in five seconds. It calls
// during in that time.
func watched(t *testing.T, handler http.Handler, query, accept string, during func()) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/watch?"+query, nil)
	r.Header.Set("Accept", accept)

	answer, ended := httptest.NewRecorder(), make(chan struct{})
	go func() {
		defer close(ended)
		handler.ServeHTTP(answer, r)
	}()

	time.Sleep(time.Second)
	during()
	time.Sleep(4 * time.Second)

	cancel()
	<-ended
	return answer.Body.String()
}

// Clients that accept text/event-stream get no event without data: many ignore its id, and then
// miss changes. The id is the last line, since some clients take it from a truncated event. The
// format for scripts is unchanged.
func TestProgressNotifications(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		handler := openHandler(db, web.Options{})

		const change = `{"version":\d+,"cursor":"(\S+)","time":"\S+","changes":\[{"key":"k","value":"v"}\]}`
		for accept, want := range map[string]string{
			"text/event-stream": `^event: progress\ndata: {"version":\d+,"cursor":"(\S+)","changes":\[\]}\nid: \S+\n\ndata: ` +
				change + `\nid: \S+\n\n$`,
			"*/*": `^id: (\S+)\n:\n\nid: \S+\ndata: ` + change + `\n\n$`,
			"":    `^id: (\S+)\n:\n\nid: \S+\ndata: ` + change + `\n\n$`,
		} {
			put := func() { clustertest.MustPut(t, db, "k", "v") }
			got := watched(t, handler, "prefix=k", accept, put)
			cursors := regexp.MustCompile(want).FindStringSubmatch(got)
			if cursors == nil {
				t.Errorf("for %q:\n%s\nwant\n%s", accept, got, want)
				continue
			}

			for _, parameter := range []string{"after", "lastEventId"} {
				again := watched(t, handler, "prefix=k&"+parameter+"="+cursors[1], accept, func() {})
				if !regexp.MustCompile(change).MatchString(again) {
					t.Errorf("with %s, the change does not come again:\n%s", parameter, again)
				}
			}
		}
	})
}

// Python's requests decodes text/* without a charset as Latin-1. SSE clients may compare the whole
// header, and scripts may search the bytes.
func TestWatchEncoding(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "k", "Zoë 🙂")

		for _, c := range []struct{ accept, wantType, wantValue string }{
			{accept: "*/*", wantType: "text/event-stream; charset=utf-8", wantValue: `"Zoë 🙂"`},
			{accept: "text/event-stream", wantType: "text/event-stream", wantValue: `"Zo\u00eb \ud83d\ude42"`},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/watch?state", nil)
			r.Header.Set("Accept", c.accept)
			answer := httptest.NewRecorder()
			openHandler(db, web.Options{}).ServeHTTP(answer, r)
			cancel()

			gotType, body := answer.Header().Get("Content-Type"), answer.Body.String()
			if gotType != c.wantType || !strings.Contains(body, c.wantValue) {
				t.Errorf("for %s: got %q and %s, want %q and %s", c.accept, gotType, body, c.wantType, c.wantValue)
			}
		}
	})
}

// While there is no leader or no free slot, SSE clients get no empty line, which some of them treat
// as an event.
func TestCommentsOfWatches(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		handler := openHandler(c.Node(follower).DB(), web.Options{MaxStreams: 1})
		c.Isolate(follower)

		for accept, end := range map[string]string{"text/event-stream": "\n$", "": "\n\n$"} {
			var refused string
			waiting := watched(t, handler, "", accept, func() {
				visit(t.Context(), handler, "10.0.0.1", "/watch") // takes the extra slot
				refused = watched(t, handler, "", accept, func() {})
			})

			if !regexp.MustCompile("^:" + end).MatchString(waiting) {
				t.Errorf("%q, without a leader: got %q, want a comment line", accept, waiting)
			}
			if !regexp.MustCompile("^: too many .*\nretry: [12][0-9]{3}" + end).MatchString(refused) {
				t.Errorf("%q, at the watch limit: got %q, want a refusal with a retry interval", accept, refused)
			}
		}
	})
}

// A client that is disconnected during a snapshot must not resume at its old id: it has already
// dropped its keys, and would keep a partial snapshot.
func TestReconnectDuringSnapshot(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "k", "v")
		handler, ids := openHandler(db, web.Options{}), regexp.MustCompile(`(?m)^id: (.+)$`)

		for _, accept := range []string{"text/event-stream", "*/*"} {
			first, _, _ := strings.Cut(watched(t, handler, "state", accept, func() {}), "\n\n")
			id := ids.FindStringSubmatch(first)
			if !strings.Contains(first, "event: reset") || id == nil {
				t.Fatalf("the first event is %q, want a reset with an id", first)
			}

			for _, query := range []string{"state&lastEventId=", "after="} {
				again := watched(t, handler, query+id[1], accept, func() {})
				if !strings.HasPrefix(again, first) ||
					!strings.Contains(again, `"copy":true,"changes":[{"key":"k","value":"v"`) {
					t.Errorf("?%s%s starts no new snapshot:\n%s", query, id[1], again)
				}
			}
		}
	})
}
