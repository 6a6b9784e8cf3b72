package data_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// A rejected put leaves no lease behind, and a successful put keeps its lease.
func TestRefusedPutWithTTL(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v", "--ttl", "1h", "--if-absent")
	if r := c.Run(t, "put", "k", "w", "--ttl", "1h", "--if-absent"); r.Code != 4 {
		t.Errorf("got %+v, want exit code 4", r)
	}
	leases := c.OK(t, "lease", "list", "-o", "jsonl")
	if strings.Count(leases, "\n") != 1 || c.OK(t, "get", "k") != "v" {
		t.Errorf("want 1 lease, and k=v; the leases are:\n%s", leases)
	}
}

func TestConditionalWritesChooseTheTTL(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	expires := func(args ...string) string {
		var record struct{ Expires string }
		clitest.Unmarshal(t, c.OK(t, args...), &record)
		return record.Expires
	}

	for _, write := range [][]string{{"cas", "k", "old", "new"}, {"txn", "if k present", "put k new"}} {
		c.OK(t, "put", "k", "old", "--ttl", "1d")
		before := expires("get", "k", "-o", "json")
		if deadline, err := time.Parse(time.RFC3339, before); err != nil || time.Until(deadline) < 23*time.Hour {
			t.Fatalf("got the deadline %q, want one in a day", before)
		}
		if r := c.Run(t, write...); r.Code == 0 || r.Code == 4 || !strings.Contains(r.Stderr, "--ttl keep") {
			t.Errorf("%q: got %+v, want a failure that is no conflict, and names --ttl", write, r)
		}

		c.OK(t, append(write, "--ttl", "keep")...)
		c.OK(t, "put", "k", "old", "--ttl", "keep")
		if got := expires("scan", "-o", "jsonl"); got != before {
			t.Errorf("%q: got the deadline %q, want %q", write, got, before)
		}

		c.OK(t, append(write, "--ttl", "none")...)
		if got := expires("get", "k", "-o", "json"); got != "" {
			t.Errorf("%q: got the deadline %q, want none", write, got)
		}
	}
}

// One transaction changes an expiring session, and adds a permanent key.
func TestTxnKeepsTTLsAndCreatesPermanentKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "session", "guest", "--ttl", "1d")
	type record struct{ Value, Expires string }
	get := func(key string) (r record) {
		clitest.Unmarshal(t, c.OK(t, "get", key, "-o", "json"), &r)
		return r
	}
	deadline := get("session").Expires

	for key, condition := range map[string]string{
		"audit/1": "if audit/1 absent",
		"audit/2": "if audit/2 version 0",
		"audit/3": `{"if": "absent", "key": "audit/3"}`,
		"audit/4": `{"if": "version", "key": "audit/4", "version": 0}`,
	} {
		c.OK(t, "txn", "--ttl", "keep", "if session present", "put session "+key, condition, "put "+key+" x")
		if got, want := get("session"), (record{Value: key, Expires: deadline}); got != want {
			t.Errorf("%s: got the session %+v, want %+v", condition, got, want)
		}
		if got := get(key); got.Expires != "" {
			t.Errorf("%s: got %+v, want a permanent key", condition, got)
		}
	}

	c.OK(t, "txn", "--ttl", "1d", "if new absent", "put new x")
	if got := get("new"); got.Expires == "" {
		t.Errorf("with a time: got %+v, want an expiring key", got)
	}
}

// An absent key may have just expired. The error does not advise the flag that has failed.
func TestKeepRefusesAbsentKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		args   []string
		advice string
	}{
		{args: []string{"txn", "if other absent", "put other x", "put gone x"}, advice: "'if KEY absent'"},
		{args: []string{"put", "gone", "x"}, advice: "--ttl none"},
	} {
		r := c.Run(t, append(test.args, "--ttl", "keep")...)
		if r.Code != 1 || !strings.Contains(r.Stderr, test.advice) || strings.Contains(r.Stderr, "--ttl keep") {
			t.Errorf("%q: got %+v, want exit code 1, and the advice %s", test.args, r, test.advice)
		}
	}
	if keys := c.OK(t, "scan"); keys != "" {
		t.Errorf("got the keys %q, want none", keys)
	}
}
