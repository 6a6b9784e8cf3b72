package web

import (
	"context"
	"net/http"
	"sync"

	"github.com/skiffdb/skiff/internal/kv/session"
)

// disconnectedWrites holds the running writes whose clients have disconnected. They continue,
// because a client may only have half-closed its connection. But they must not take effect after
// that client's next write, so the next write with the same credentials fences them. They then fail
// only if they are not sent yet, or are overtaken. The zero value is empty.
type disconnectedWrites struct {
	mu       sync.Mutex
	byClient map[credentials]map[*runningWrite]bool
}

// credentials identify a client across its connections. Its address does not, behind a proxy.
type credentials struct{ authorization, role string }

// runningWrite is the write of one request.
type runningWrite struct {
	session.Shared
	client credentials
	end    func() // call it when the request has been served
}

// track returns the write of a request, and lists it once the client has disconnected. Call it
// before the request can wait for anything, such as the check of its token.
func (d *disconnectedWrites) track(r *http.Request) *runningWrite {
	role, _ := roleOf(r)
	w := &runningWrite{client: credentials{r.Header.Get("Authorization"), role}}

	added := make(chan struct{})
	stop := context.AfterFunc(r.Context(), func() {
		d.add(w)
		close(added)
	})
	w.end = func() {
		if !stop() {
			<-added
			d.remove(w)
		}
	}
	return w
}

// fenceBefore makes the other disconnected writes of w's client take effect before w, or never.
func (d *disconnectedWrites) fenceBefore(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for earlier := range d.byClient[w.client] {
		if earlier != w {
			earlier.Leave()
			delete(d.byClient[w.client], earlier)
		}
	}
}

func (d *disconnectedWrites) add(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byClient == nil {
		d.byClient = map[credentials]map[*runningWrite]bool{}
	}
	if d.byClient[w.client] == nil {
		d.byClient[w.client] = map[*runningWrite]bool{}
	}
	d.byClient[w.client][w] = true
}

func (d *disconnectedWrites) remove(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.byClient[w.client], w)
	if len(d.byClient[w.client]) == 0 {
		delete(d.byClient, w.client)
	}
}
