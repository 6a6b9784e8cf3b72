package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A timer that waits for a peer must allow for a busy process, with sched.Extend or sched.WithTimeout.
// A line that must not do so gives its reason after "no grace:".
func TestTimeoutsHaveGrace(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	timer := regexp.MustCompile(
		`(context\.WithTimeout\w*|time\.(After|NewTimer)|time\.Now\(\)\.Add)\(.*\b(RPCTimeout|HeartbeatTimeout|[tT]imeout)\b`)
	for _, path := range goList(t, ".", "./internal/client/...", "./internal/consensus/...", "./internal/membership/...",
		"./internal/node/...", "./internal/rpc/...") {
		files, err := filepath.Glob(filepath.Join(".", strings.TrimPrefix(path, module), "*.go"))
		require.NoError(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			for i, line := range strings.Split(string(source), "\n") {
				exempt := strings.HasSuffix(file, "_test.go") || strings.Contains(line, "sched.Extend(") ||
					strings.Contains(line, "no grace:")
				if !exempt && timer.MatchString(line) {
					t.Errorf("%s:%d: a timeout without sched.Extend: %s", file, i+1, strings.TrimSpace(line))
				}
			}
		}
	}
}
