package data_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// These watches start at the beginning of the history, and exit by themselves.
func TestWatch(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)

	var stats []struct {
		ClusterID    string `json:"cluster_id"`
		AppliedIndex uint64 `json:"applied_index"`
	}
	now := func() string {
		if err := json.Unmarshal([]byte(c.OK(t, "stats", "-o", "json")), &stats); err != nil || len(stats) == 0 {
			t.Fatalf("stats prints %+v, %v; want at least one node", stats, err)
		}
		return fmt.Sprintf("%s:%d", stats[0].ClusterID, stats[0].AppliedIndex)
	}

	now()
	begin := stats[0].ClusterID + ":0"
	c.OK(t, "put", "a/1", "v\t1")
	c.OK(t, "put", "other", "x")
	c.OK(t, "del", "a/1")
	c.OK(t, "put", "b", "w")

	got := c.OK(t, "watch", "a/", "b", "--after", begin, "--limit", "3")
	var what []string
	for line := range strings.Lines(got) {
		_, rest, _ := strings.Cut(line, "\t")
		what = append(what, rest)
	}
	if want := "put\ta/1\tv\\t1\ndelete\ta/1\nput\tb\tw\n"; strings.Join(what, "") != want {
		t.Errorf("the table is %q, want %q after its first column", got, want)
	}

	type commit struct {
		Version uint64
		Cursor  string
		Changes []struct {
			Key, Value string
			Deleted    bool
		}
	}

	lines := strings.Split(strings.TrimSpace(c.OK(t, "watch", "--after", begin, "--limit", "3", "-o", "jsonl")), "\n")
	var last commit
	for _, line := range lines {
		last = commit{}
		if err := json.Unmarshal([]byte(line), &last); err != nil {
			t.Fatalf("decode %q: %v", line, err)
		}
	}

	if len(lines) != 4 {
		t.Errorf("got %d lines, want 4: %q", len(lines), lines)
	}
	if len(last.Changes) != 1 || !last.Changes[0].Deleted || last.Changes[0].Key != "a/1" {
		t.Errorf("the last commit has %+v, want only the deletion of a/1", last.Changes)
	}

	next := c.OK(t, "watch", "--after", last.Cursor, "--limit", "1")
	if !strings.HasSuffix(next, "put\tb\tw\n") || strings.Count(next, "\n") != 1 {
		t.Errorf("after %s comes %q, want only the put of b", last.Cursor, next)
	}

	if r := c.Run(t, "watch", "--after", "x"); r.Code == 0 || !strings.Contains(r.Stderr, "wrong cursor") {
		t.Errorf("with a wrong cursor: got %+v, want a failure with 'wrong cursor'", r)
	}

	c.OK(t, "keep-previous", "b")
	kept := now()
	c.OK(t, "put", "b", "x")
	if got := c.OK(t, "watch", "b", "--previous", "--after", kept, "--limit", "1", "-o", "jsonl"); !strings.Contains(
		got, `"value":"x","previous":"w"`,
	) {
		t.Errorf("with --previous: got %s, want the value x and the previous value w", got)
	}

	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("--exec needs sh, which is not here")
	}
	if got := c.OK(t, "watch", "b", "--after", begin, "--limit", "1",
		"--exec", `cat; echo "$SKIFF_CURSOR"`); !strings.Contains(got, `"key":"b"`) ||
		strings.Count(got, stats[0].ClusterID) != 2 {
		t.Errorf("--exec prints %q, want the key b, and the cluster ID 2 times: in the commit and in SKIFF_CURSOR", got)
	}
	if r := c.Run(t, "watch", "b", "--after", begin, "--exec", "exit 3"); r.Code != 1 || !strings.Contains(r.Stderr, "exit status 3") {
		t.Errorf("a failed command: got %+v, want exit code 1 with 'exit status 3'", r)
	}
}

// If the history has a gap, the command receives a snapshot of the keys instead of an error. It can
// resume in the middle of that snapshot.
func TestWatchWithResync(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("--exec needs sh, which is not here")
	}

	c := clitest.Single(t)
	c.OK(t, "put", "a", "1")
	c.OK(t, "put", "c", "2")

	run := func(after, then string) (lines []string) {
		r := c.Run(t, "watch", "a", "b", "c", "--resync", "--after", after, "--exec", `cat; echo "$SKIFF_CURSOR"; `+then)
		if r.Code != 1 || !strings.Contains(r.Stderr, "exit status 3") {
			t.Fatalf("the watch exits with %+v, want exit code 1 with 'exit status 3'", r)
		}
		return strings.Split(strings.TrimSpace(r.Stdout), "\n")
	}

	first := run("", "exit 3")
	if len(first) != 2 ||
		!strings.Contains(first[0], `"copy":true,"covers":{"start":"a","limit":"d"},"changes":[{"key":"a","value":"1","version":`) {
		t.Errorf("got %q, want 2 lines: a snapshot from a to d that starts with a=1, and the cursor", first)
	}

	c.OK(t, "put", "b", "3")
	if next := run(first[1], "exit 3"); len(next) != 2 || strings.Contains(next[0], "covers") ||
		!strings.Contains(next[0], `"key":"b","value":"3"`) {
		t.Errorf("after the snapshot: got %q, want 2 lines: the put of b=3 without 'covers', and the cursor", next)
	}

	if r := c.Run(t, "watch", "--resync"); r.Code != 2 || !strings.Contains(r.Stderr, "--exec") {
		t.Errorf("--resync in a table: got %+v, want exit code 2 with '--exec'", r)
	}
}
