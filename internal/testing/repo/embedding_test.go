package repo_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The program that opens docs/embedding.md runs as three processes with mTLS. It keeps its flags
// through a rolling restart, and exits with status 0 on SIGTERM.
func TestEmbeddingProgram(t *testing.T) {
	enterRepository(t)
	buildsPrograms(t)
	if runtime.GOOS == "windows" {
		t.Skip("the program needs a data directory and SIGTERM")
	}

	services := prepareServices(t, 3)
	for _, s := range services {
		s.start()
	}

	for i, s := range services {
		for _, other := range services {
			other.awaitReady()
		}
		for earlier := range i {
			s.want(http.MethodGet, fmt.Sprint("/flags/", earlier), http.StatusOK, "on\n")
		}

		flag := fmt.Sprint("/flags/", i)
		s.want(http.MethodGet, flag, http.StatusNotFound, `"not_found"`)
		s.want(http.MethodPut, flag+"/maybe", http.StatusBadRequest, "on or off")
		s.want(http.MethodPut, flag+"/on", http.StatusOK, "")

		s.terminate()
		s.start()
	}

	for _, s := range services {
		s.terminate()
	}
}

// service is one machine that runs the program of docs/embedding.md.
type service struct {
	t       *testing.T
	binary  string
	dir     string
	env     []string
	url     string
	process *exec.Cmd
}

// prepareServices builds the program, and gives each of n machines a directory with the
// secret.
func prepareServices(t *testing.T, n int) (services []*service) {
	program := blocksOf(t, "docs/embedding.md", "go")[0]
	program = strings.Replace(program, `":8080"`, `os.Getenv("HTTP")`, 1) // the machines share one host
	binary := filepath.Join(t.TempDir(), "flags")
	goCommand(t, program, "build", "-o", binary)

	addresses, secret := clustertest.FreeAddresses(t, 2*n), secure.NewSecret()
	peers := hostPort(strings.Join(addresses[:n], " "))
	for i, address := range addresses[:n] {
		dir, web := t.TempDir(), hostPort(addresses[n+i])
		require.NoError(t, os.WriteFile(filepath.Join(dir, "cluster.secret"), []byte(secret), 0o600))

		services = append(services, &service{
			t:      t,
			binary: binary,
			dir:    dir,
			env:    []string{"ADDRESS=" + hostPort(address), "PEERS=" + peers, "HTTP=" + web},
			url:    "http://" + web,
		})
	}
	return services
}

func (s *service) start() {
	process := exec.CommandContext(s.t.Context(), s.binary)
	process.Dir = s.dir
	process.Env = s.env
	process.Stderr = s.t.Output()

	require.NoError(s.t, process.Start())
	s.t.Cleanup(func() { _ = process.Wait() }) // after a failure, the test's context has killed it
	s.process = process
}

// terminate sends SIGTERM, and fails unless the process exits with status 0.
func (s *service) terminate() {
	s.t.Helper()
	s.awaitListening() // the program then handles the signal
	require.NoError(s.t, s.process.Process.Signal(syscall.SIGTERM))
	require.NoError(s.t, s.process.Wait())
}

func (s *service) awaitListening() { s.awaitProbe("/healthz") }
func (s *service) awaitReady()     { s.awaitProbe("/readyz") }

func (s *service) awaitProbe(path string) {
	clustertest.Until(s.t, path+" passes", func() bool {
		status, _, err := s.request(http.MethodGet, path)
		return err == nil && status == http.StatusOK
	})
}

// want sends a request, and fails unless the response has the status, and text in its body.
func (s *service) want(method, path string, status int, text string) {
	s.t.Helper()
	got, body, err := s.request(method, path)
	require.NoError(s.t, err)

	if got != status || !strings.Contains(body, text) {
		s.t.Fatalf("%s %s: got %d %q, want %d and %q", method, path, got, body, status, text)
	}
}

func (s *service) request(method, path string) (status int, body string, err error) {
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, nil)
	require.NoError(s.t, err)
	request.Close = true // a later request may be for another process

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}
