package node_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// secureMachine runs "skiff serve" with a secret and --http.
type secureMachine struct {
	t                  *testing.T
	dir                string // has the secret, and a client certificate for HTTPS
	address, http, api string // as HOST:PORT

	mu  sync.Mutex // guards log
	log strings.Builder
}

func newSecureMachine(t *testing.T) *secureMachine {
	t.Helper()
	ports := clustertest.FreeAddresses(t, 3)
	m := &secureMachine{
		t:       t,
		dir:     t.TempDir(),
		address: address.Short(ports[0]),
		http:    address.Short(ports[1]),
		api:     address.Short(ports[2]),
	}

	c := &clitest.CLI{}
	clitest.Write(t, m.path("secret"), c.OK(t, "secret"))
	c.OK(t, "cert", "client", "monitor", "--dir", m.dir, "--secret-file", m.path("secret"))
	return m
}

func (m *secureMachine) path(name string) string { return filepath.Join(m.dir, name) }

// serve starts the command with an environment. It runs until stop is called, or the test ends.
func (m *secureMachine) serve(getenv map[string]string, args ...string) (stop func()) {
	args = append(args, "--dir", m.path("data"), "--secret-file", m.path("secret"), "--http", m.http)
	s := (&clitest.CLI{Getenv: getenv}).StartServe(m.t, args...)

	var reading sync.WaitGroup
	reading.Go(func() {
		for s.Log.Scan() {
			m.mu.Lock()
			m.log.WriteString(s.Log.Text() + "\n")
			m.mu.Unlock()
		}
	})

	stop = func() {
		s.Stop()
		reading.Wait() // the log is closed when the command has exited
	}
	m.t.Cleanup(stop)
	return stop
}

// awaitLog waits for a line of the log that contains all the parts.
func (m *secureMachine) awaitLog(parts ...string) {
	m.t.Helper()
	clustertest.Until(m.t, "the log has "+strings.Join(parts, " and "), func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()

		for line := range strings.Lines(m.log.String()) {
			if containsAll(line, parts) {
				return true
			}
		}
		return false
	})
}

func containsAll(text string, parts []string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

// operator returns a CLI that has the secret, once the group is ready.
func (m *secureMachine) operator(group string) *clitest.CLI {
	m.t.Helper()
	m.awaitLog("ready /", "/http-path/"+group)

	c := clitest.On(m.address + "/" + group)
	c.Getenv["SKIFF_SECRET_FILE"] = m.path("secret")
	return c
}

// tenant returns a CLI whose token has all permissions in one group.
func (m *secureMachine) tenant(group string) *clitest.CLI {
	m.t.Helper()
	operator := m.operator(group)
	operator.OK(m.t, "access", "grant", "tenant", "--read-all", "--write-all", "--administer")

	c := clitest.On(m.address + "/" + group)
	c.Getenv["SKIFF_TOKEN"] = strings.TrimSpace(operator.OK(m.t, "access", "token", "tenant"))
	return c
}

// certificate returns the client certificate for get.
func (m *secureMachine) certificate() tls.Certificate {
	m.t.Helper()
	pair, err := tls.LoadX509KeyPair(m.path("monitor.pem"), m.path("monitor-key.pem"))
	require.NoError(m.t, err)
	return pair
}

// get requests HOST:PORT/PATH by HTTPS.
func (m *secureMachine) get(url string, certificates ...tls.Certificate) (status int, body string) {
	m.t.Helper()
	ca, err := os.ReadFile(m.path("secret-ca.pem"))
	require.NoError(m.t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: certificates}}
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Get("https://" + url)
	require.NoError(m.t, err)
	defer response.Body.Close()

	content, err := io.ReadAll(response.Body)
	require.NoError(m.t, err)
	return response.StatusCode, string(content)
}
