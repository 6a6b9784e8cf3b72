package disturbance_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

var outcomeFile = flag.String("disturbance.outcome", "", "internal: the `file` in which a baseline reports its outcome")

// recoveryTolerance covers an election, which one run may need and another not.
const recoveryTolerance = 3 * time.Second

// program is the path of this test's binary at -disturbance.baseline, or "" without that flag.
type program string

// buildBaseline copies this package and the load generator into the baseline's tree.
func buildBaseline(t *testing.T) program {
	if *baseline == "" {
		return ""
	}
	const script = `
		cd ../../../..
		git archive "$1" | tar -x -C "$2"
		rm -rf "$2/$3"
		tar -c "$3" internal/testing/load | tar -x -C "$2"
		go test -C "$2" -trimpath -c -o baseline "./$3"`
	dir := t.TempDir()
	if out, err := exec.Command("sh", "-ec", script, "sh", *baseline, dir,
		"internal/testing/clustertest/disturbance").CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", *baseline, err, out)
	}
	return program(filepath.Join(dir, "baseline"))
}

// start runs a seed at the baseline. compare waits for that, and fails the test if got is worse. In
// the baseline's own process, compare reports got instead.
func (p program) start(t *testing.T, seed uint64) (compare func(got outcome)) {
	if p == "" {
		return func(got outcome) { report(t, got) }
	}
	file := filepath.Join(t.TempDir(), "outcome")
	cmd := exec.CommandContext(t.Context(), string(p), "-test.run=.", "-test.timeout=2m",
		fmt.Sprint("-disturbance.seed=", seed), "-disturbance.outcome="+file)
	require.NoError(t, cmd.Start())
	return func(got outcome) {
		exit := cmd.Wait() // the baseline may fail its own test
		var old outcome
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &old) != nil {
			t.Logf("%s has no outcome: %v", *baseline, exit)
			return
		}
		t.Logf("%s: %v", *baseline, old)

		if got.Before > old.Before+maxFailed {
			t.Errorf("worse than %s: %.1f%% failed before the disturbance, want at most %.1f%%; the last error: %s",
				*baseline, 100*got.Before, 100*(old.Before+maxFailed), got.LastError)
		}
		if got.After > old.After+maxFailed {
			t.Errorf("worse than %s: %.1f%% failed after the recovery, want at most %.1f%%; the last error: %s",
				*baseline, 100*got.After, 100*(old.After+maxFailed), got.LastError)
		}
		if got.Recovery > old.Recovery+recoveryTolerance {
			t.Errorf("worse than %s: the recovery took %v, want at most %v; the last error: %s",
				*baseline, got.Recovery, old.Recovery+recoveryTolerance, got.LastError)
		}
	}
}

func report(t *testing.T, o outcome) {
	if *outcomeFile != "" {
		text, err := json.Marshal(o)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(*outcomeFile, text, 0o600))
	}
}
