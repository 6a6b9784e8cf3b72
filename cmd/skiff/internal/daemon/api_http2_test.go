package daemon

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// Over HTTP/2, uploads with blocked handlers do not stall another upload on the same connection.
func TestWaitingUploadsLeaveHTTP2WindowOpen(t *testing.T) {
	const waiting = 63 // all streams of the connection but one
	arrived, done := make(chan struct{}, waiting), make(chan struct{}, waiting)
	server := httptest.NewUnstartedServer(nil)
	api := AddAPIFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	api.Conns = 2 * waiting
	server.Config = api.NewServer(&cli.Env{Stderr: io.Discard}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			arrived <- struct{}{}
			<-r.Context().Done()
		} else if _, err := io.Copy(io.Discard, r.Body); err != nil {
			w.WriteHeader(http.StatusRequestTimeout)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	client, body := server.Client(), strings.Repeat("x", 2<<20)
	client.Timeout = time.Minute
	post := func(path string) (status int, err error) {
		answer, err := client.Post(server.URL+path, "", strings.NewReader(body))
		if err != nil {
			return 0, err
		}
		return answer.StatusCode, answer.Body.Close()
	}

	for range waiting {
		go func() {
			_, _ = post("/wait") // fails when the connection is closed
			done <- struct{}{}
		}()
		<-arrived
	}

	if status, err := post("/read"); status != http.StatusOK {
		t.Errorf("an upload beside the waiting ones: got status %d, %v; want 200", status, err)
	}

	server.CloseClientConnections()
	for range waiting {
		<-done
	}
}
