package consensus

import (
	"bytes"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// raftMessages returns the messages in raft's source, with the highest level of each.
func raftMessages(t *testing.T) map[string]hclog.Level {
	t.Helper()
	// Package go/build would need GOROOT, which a binary that was built with -trimpath does not know.
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "github.com/hashicorp/raft").Output()
	require.NoError(t, err)
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	if err != nil || len(files) == 0 {
		t.Fatalf("raft's source files are %q, %v; want at least one", files, err)
	}

	levels := map[string]hclog.Level{"Info": hclog.Info, "Warn": hclog.Warn, "Error": hclog.Error}
	messages := map[string]hclog.Level{}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") || filepath.Base(file) == "file_snapshot.go" {
			continue // the latter is not used
		}

		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.Inspect(parsed, func(node ast.Node) bool {
			call, ok := node.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				return true
			}
			method, isMethod := call.Fun.(*ast.SelectorExpr)
			text, isText := call.Args[0].(*ast.BasicLit)
			if !isMethod || !isText || levels[method.Sel.Name] == 0 {
				return true
			}

			if msg, err := strconv.Unquote(text.Value); err == nil {
				messages[msg] = max(messages[msg], levels[method.Sel.Name])
			}
			return true
		})
	}
	return messages
}

// Noisy messages are recognized by their text, so a new version of raft may need a new list. Errors
// that are not in the list are rare, and are always logged.
func TestRedundantRaftLogLines(t *testing.T) {
	said := raftMessages(t)
	for msg := range noisyMessages {
		if said[msg] == 0 {
			t.Errorf("raft does not say %q any more", msg)
		}
	}
	for _, start := range routineMessages {
		begins := func(msg string) bool { return strings.HasPrefix(msg, start) }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(said)), begins) {
			t.Errorf("no message of raft begins with %q any more", start)
		}
	}

	rare := map[string]bool{}
	for _, msg := range []string{
		"appendEntries rejected, sending older logs",
		"clearing log suffix",
		"could not get configuration for stats",
		"duplicate requestVote from",
		"expected heartbeat, got",
		"failed to accept connection",
		"failed to append entry",
		"failed to append to logs",
		"failed to clear log suffix",
		"failed to commit logs",
		"failed to compact logs",
		"failed to contact quorum of nodes, stepping down",
		"failed to copy snapshot",
		"failed to create snapshot to install",
		"failed to finalize snapshot",
		"failed to get commit index from store",
		"failed to get last log index",
		"failed to get last log index from store",
		"failed to get last vote candidate",
		"failed to get last vote term",
		"failed to get log",
		"failed to get log entry",
		"failed to get previous log",
		"failed to list snapshots",
		"failed to open snapshot",
		"failed to persist vote",
		"failed to receive whole snapshot",
		"failed to remove old logs",
		"failed to reset logs",
		"failed to restore snapshot",
		"failed to stage commit index in commit tracking log store",
		"failed to take snapshot",
		"got unexpected command",
		"heartbeat timeout reached, not part of a stable configuration or a non-voter, not triggering a leader election",
		"new leader elected, stepping down",
		"peer sees incorrect leader",
		"pre-vote is disabled because it is not supported by the Transport",
		"previous log term mis-match",
		"restore committed logs enabled but log store does not support it",
		"target does not support pre-vote RPC, treating as granted",
		"unable to get address for server, using fallback address",
	} {
		rare[msg] = true
	}
	for _, msg := range slices.Sorted(maps.Keys(said)) {
		if _, repeated := noisyMessages[msg]; !repeated && !rare[msg] && said[msg] >= hclog.Warn {
			t.Errorf("raft logs %q: add it to noisyMessages if it repeats during an outage, and otherwise to this test", msg)
		}
	}
}

// Errors of raft that need no action are not logged as errors.
func TestHarmlessRaftErrors(t *testing.T) {
	var out bytes.Buffer
	log := NewLogger(slog.New(slog.NewTextHandler(&out, nil)))
	log.Error("failed to decode incoming command", "error", raft.ErrTransportShutdown)
	log.Error("failed to get log", "index", 1, "error", raft.ErrLogNotFound)
	log.Warn("failed to get previous log", "error", raft.ErrLogNotFound)
	if out.Len() > 0 {
		t.Errorf("logged %q, want nothing", &out)
	}
	log.Warn("failed to get previous log", "error", errors.New("input/output error"))
	if !strings.Contains(out.String(), "WARN") {
		t.Errorf("logged %q, want a warning of the unreadable entry", &out)
	}
	log.Error("failed to take snapshot", "error", errors.New("no space"))
	if !strings.Contains(out.String(), "no space") {
		t.Errorf("logged %q, want the error \"no space\"", &out)
	}
	for leader, want := range map[raft.ServerAddress]string{"": "INFO", "a": "WARN"} {
		out.Reset()
		NewLogger(slog.New(slog.NewTextHandler(&out, nil))).Warn("heartbeat timeout reached, starting election", "last-leader-addr", leader)
		if !strings.Contains(out.String(), want) {
			t.Errorf("after the leader %q: logged %q, want level %s", leader, &out, want)
		}
	}
}

func TestRepeatedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := NewLogger(slog.New(slog.NewTextHandler(&out, nil)))
		for range 4 * 60 * 10 { // 20 minutes
			log.Error("failed to heartbeat to", "peer", "a")
			log.With("k", "v").Warn("heartbeat timeout reached, starting election")
			log.Error("failed to take snapshot")
			time.Sleep(500 * time.Millisecond)
		}
		for msg, want := range map[string]int{"failed to heartbeat to": 0, "starting election": 2, "failed to take snapshot": 2400} {
			if got := strings.Count(out.String(), msg); got != want {
				t.Errorf("%q is there %d times, want %d", msg, got, want)
			}
		}
	})
}
