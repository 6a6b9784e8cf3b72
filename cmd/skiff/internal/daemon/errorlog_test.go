package daemon

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A load balancer's TCP check is not logged. A client that fails the handshake is.
func TestTCPChecksAreNotLogged(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	server := httptest.NewUnstartedServer(nil)
	server.Config = new(HTTPOptions).NewServer(&cli.Env{Stderr: &logged}, http.NotFoundHandler())
	server.StartTLS()

	for _, sent := range []string{"", "GET / HTTP/1.0\r\n\r\n"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
		require.NoError(t, err)
		_, err = io.WriteString(conn, sent)
		require.NoError(t, err)
		require.NoError(t, conn.(*net.TCPConn).CloseWrite())
		_, _ = io.Copy(io.Discard, conn) // until the server has closed its side
		require.NoError(t, conn.Close())
	}
	server.Close()

	if got := logged.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "HTTP request") {
		t.Errorf("got the log %q, want only the line about the plain request", got)
	}
}
