package root

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestDemoWelcomeAndCompletion(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	cluster, err := StartDemoCluster(t.Context(), t.TempDir(), nil)
	require.NoError(t, err)
	defer func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	}()

	var out strings.Builder
	e := cli.ProcessEnv()
	e.Stdout = &out
	s := newShell(e, cluster)
	s.welcome("http://127.0.0.1:1")
	if first, _, _ := strings.Cut(out.String(), "\n"); !strings.HasSuffix(first, " http://127.0.0.1:1") {
		t.Errorf("got the first line %q, want the URL of the web UI at its end", first)
	}
	if want := "SKIFF_NODES=" + strings.Join(cluster.addresses(), ",") + "\n"; !strings.Contains(out.String(), want) {
		t.Errorf("no %q in:\n%s", want, out.String())
	}

	for _, m := range regexp.MustCompile(`(?m)^  (.*?)   +`).FindAllStringSubmatch(out.String(), -1) {
		if err := s.run(t.Context(), m[1]); err != nil {
			t.Errorf("%s: %v", m[1], err)
		}
	}
	if !regexp.MustCompile(`\nhello\nkilled node (\d)\nrestarted node \d\npartitioned .*\nhealed .*\n$`).MatchString(out.String()) {
		t.Errorf("got\n%s\nwant hello, then a kill, a restart, a partition and its healing", out.String())
	}

	for line, want := range map[string][]string{
		"sc":                     {"scan "},
		"tx":                     {"txn "},
		"cas k v --vers":         {"cas k v --version "},
		"on 2 get k --vers":      {"on 2 get k --versions "},
		"kill le":                {"kill leader "},
		"on 2 ge":                {"on 2 get "},
		"get k --consistency st": {"get k --consistency stale "},
		"'":                      nil,
	} {
		if got := completeLine(s, line); !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", line, got, want)
		}
	}
	if got := fmt.Sprint(completeLine(s, "")); !strings.Contains(got, "restart ") || strings.Contains(got, "serve ") {
		t.Errorf("got the commands %s, want restart but not serve", got)
	}
}
