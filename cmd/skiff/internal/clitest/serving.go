package clitest

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
)

// Serving is a running server command.
type Serving struct {
	Stop func()         // stops the command, as a signal would
	Code chan int       // receives the exit code
	Log  *bufio.Scanner // standard error
	Mute func()         // closes the read end of the log
}

func StartServe(t *testing.T, args ...string) *Serving { return (&CLI{}).StartServe(t, args...) }

// StartServe starts a serve command with the environment of c.
func (c *CLI) StartServe(t *testing.T, args ...string) *Serving {
	return c.Start(t, append([]string{"serve"}, args...)...)
}

// Start starts a server command in the background.
func (c *CLI) Start(t *testing.T, args ...string) *Serving {
	ctx, cancel := context.WithCancel(t.Context())
	out, in := io.Pipe()
	s := &Serving{Stop: cancel, Code: make(chan int, 1), Log: bufio.NewScanner(out), Mute: func() { _ = out.Close() }}

	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: io.Discard,
		Stderr: in,
		Getenv: func(name string) string { return c.Getenv[name] },
		Open:   cli.Dial,
	}

	go func() {
		code := root.Run(ctx, e, args)
		_ = in.Close()
		s.Code <- code
	}()
	return s
}

// AwaitReady waits until the node has printed that it is ready.
func (s *Serving) AwaitReady(t *testing.T, address string) {
	t.Helper()
	s.AwaitLine(t, "ready "+address)
}

// AwaitLine returns the first log line that starts with prefix. It discards the rest of the log in
// the background.
func (s *Serving) AwaitLine(t *testing.T, prefix string) string {
	t.Helper()
	defer time.AfterFunc(Timeout, s.Mute).Stop()
	for s.Log.Scan() {
		if line := s.Log.Text(); strings.HasPrefix(line, prefix) {
			go func() {
				for s.Log.Scan() {
				}
			}()
			return line
		}
	}
	t.Fatalf("the log never shows %q", prefix)
	return ""
}

// AwaitLines reads the log until it has seen a line with each of the prefixes, in any order.
func (s *Serving) AwaitLines(t *testing.T, prefixes ...string) {
	t.Helper()
	defer time.AfterFunc(Timeout, s.Mute).Stop()
	for len(prefixes) > 0 && s.Log.Scan() {
		prefixes = slices.DeleteFunc(prefixes, func(prefix string) bool {
			return strings.HasPrefix(s.Log.Text(), prefix)
		})
	}
	if len(prefixes) > 0 {
		t.Fatalf("the log never shows %q", prefixes)
	}
}

// AwaitCode waits for the command to exit, and returns its exit code.
func (s *Serving) AwaitCode(t *testing.T) int {
	t.Helper()
	select {
	case code := <-s.Code:
		return code
	case <-time.After(Timeout):
		t.Fatal("the command does not exit")
		return 0
	}
}

// HTTPAddress waits until the node has printed its HTTP address.
func (s *Serving) HTTPAddress(t *testing.T) string {
	t.Helper()
	defer time.AfterFunc(Timeout, s.Mute).Stop()
	for s.Log.Scan() {
		if address, ok := strings.CutPrefix(s.Log.Text(), "http on "); ok {
			return address
		}
	}
	t.Fatal("serves no HTTP")
	return ""
}

// Fetch sends a GET request, and returns the response.
func Fetch(t *testing.T, url string) (status int, body string) {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()

	content, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(content)
}

// Lines returns the output of a serve command without the log records.
func (s *Serving) Lines() <-chan string {
	lines := make(chan string, 100)
	go func() { // until the command exits
		for s.Log.Scan() {
			if line := s.Log.Text(); !strings.HasPrefix(line, "time=") {
				lines <- line
			}
		}
	}()
	return lines
}
