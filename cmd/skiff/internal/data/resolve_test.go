package data_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestResolve(t *testing.T) {
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	c := clitest.On(node.Address())

	put := func(key string, conditions ...skiff.Condition) func(context.Context, *skiff.DB) error {
		return func(ctx context.Context, db *skiff.DB) error {
			batch := new(leveldb.Batch)
			batch.Put([]byte(key), []byte(lostValue))
			_, err := db.WriteIf(ctx, batch, conditions...)
			return err
		}
	}

	applied := lostAnswer(t, node, put("k"))
	rejected := lostAnswer(t, node, put("k", skiff.IfAbsent([]byte("k"))))
	never := lostRequest(t, node, put("l"))
	version := versionOf(t, c, "k")

	for _, test := range []struct {
		token  skiff.Token
		format string
		want   clitest.Result
	}{
		{applied, "table", clitest.Result{Stdout: "applied " + version + "\n"}},
		{applied, "json", clitest.Result{Stdout: `{"outcome":"applied","version":` + version + "}\n"}},
		{rejected, "table", clitest.Result{Stdout: "rejected\n", Code: 4}},
		{rejected, "json", clitest.Result{Stdout: `{"outcome":"rejected"}` + "\n", Code: 4}},
		{never, "table", clitest.Result{Stdout: "not applied\n", Code: 3}},
		{never, "raw", clitest.Result{Stdout: "not applied\n", Code: 3}},
		{never, "jsonl", clitest.Result{Stdout: `{"outcome":"not applied"}` + "\n", Code: 3}},
	} {
		got := c.Run(t, "resolve", string(test.token), "-o", test.format)
		if got != test.want {
			t.Errorf("%s: %+v, want %+v", test.format, got, test.want)
		}
	}

	// The token of a write that was not applied cannot be reused.
	if err := put("l", skiff.WithToken(never))(t.Context(), node.DB()); !errors.Is(err, skiff.ErrRejected) {
		t.Errorf("got %v, want ErrRejected", err)
	}
	if r := c.Run(t, "has", "l"); r.Code != 3 {
		t.Errorf("has of the key that was reported as not applied: got %+v, want exit code 3", r)
	}
}

// TestResolveWithoutReply checks that a failure of the resolve request is not mistaken for the
// result of the write.
func TestResolveWithoutReply(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for token, want := range map[string]string{
		"":         "malformed token",
		"nonsense": "malformed token",
		strings.Repeat("0a", 16) + "-1-1-" + strings.Repeat("00", 16): "the token is of another cluster",
	} {
		r := c.Run(t, "resolve", token)
		if r.Code != 1 || r.Stdout != "" {
			t.Errorf("token %q: got %+v, want exit code 1 and an empty stdout", token, r)
		}
		if !strings.Contains(r.Stderr, want) || strings.Contains(r.Stderr, "rejected") {
			t.Errorf("token %q: stderr is %q, want %q and no 'rejected'", token, r.Stderr, want)
		}
	}

	if r := clitest.On("/ip4/127.0.0.1/tcp/1").Run(t, "resolve", "any", "--timeout", "100ms"); r.Code != 6 || r.Stdout != "" {
		t.Errorf("an unreachable node: got %+v, want exit code 6 and an empty stdout", r)
	}
}

// TestUnknownOutcomeIsResolved checks that a put whose reply is lost fails with a token, and that
// "resolve" prints the result for that token.
func TestUnknownOutcomeIsResolved(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	var stdout, stderr strings.Builder
	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: &stdout,
		Stderr: &stderr,
		Getenv: func(name string) string { return c.Getenv[name] },
		Open:   dialDeaf,
	}

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	code := make(chan int, 1)
	go func() { code <- root.Run(ctx, e, []string{"put", "k", "v", "--timeout", "1m", "-o", "json"}) }()
	for c.Run(t, "has", "k").Code != 0 { // until the write is applied
		if len(code) > 0 {
			t.Fatalf("ended with exit code %d: %s", <-code, stderr.String())
		}
	}

	interrupt()
	if got := <-code; got != 8 {
		t.Errorf("exit code %d, want 8", got)
	}

	var got struct {
		Error, Token   string
		UnknownOutcome bool `json:"unknown_outcome"`
	}
	require.NoError(t, json.Unmarshal([]byte(stderr.String()), &got))
	if !got.UnknownOutcome || got.Token == "" || !strings.Contains(got.Error, "skiff resolve "+got.Token) {
		t.Fatalf("got %+v, want an unknown outcome with a token, and an error that advises skiff resolve", got)
	}

	r := c.Run(t, "resolve", got.Token)
	want := clitest.Result{Stdout: "applied " + versionOf(t, c, "k") + "\n"}
	if r != want {
		t.Errorf("%+v, want %+v", r, want)
	}
}

// TestUnknownOutcomeExplainsResolve checks that the error of a write includes the "resolve"
// command, unless the cluster no longer remembers the write.
func TestUnknownOutcomeExplainsResolve(t *testing.T) {
	const told = "skiff: line 1: load: put: outcome unknown: "
	for cause, want := range map[error]string{
		errors.New("lost"):      told + "lost\n'skiff resolve T1' prints its result\n",
		skiff.ErrSessionExpired: told + "session expired\n",
	} {
		err := &skiff.Error{Op: "put", Kind: skiff.ErrUnknownOutcome, Token: "T1", Err: cause}
		var out strings.Builder
		cli.Report(&out, fmt.Errorf("line 1: %w", &skiff.Error{Op: "load", Err: err}), false)
		if _, detail, _ := strings.Cut(out.String(), "\n"); detail != want {
			t.Errorf("%q, want %q", out.String(), want)
		}
	}
}
