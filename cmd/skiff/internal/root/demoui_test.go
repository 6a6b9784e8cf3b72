package root_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Through the demo's web UI, a network link is partitioned and healed, and a node is stopped and
// restarted.
func TestDemoPage(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	cluster, err := root.StartDemoCluster(t.Context(), t.TempDir(), nil)
	require.NoError(t, err)
	defer func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	}()

	page, end, err := root.ServeDemo(cli.ProcessEnv(), cluster)
	require.NoError(t, err)
	defer func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	}()

	press := func(form string) {
		t.Helper()
		response, err := http.Post(page+"/change", "application/x-www-form-urlencoded", strings.NewReader(form))
		require.NoError(t, err)
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Fatalf("%s: got %s, want 200", form, response.Status)
		}
	}

	await := func(head string, copies int) (leader int) {
		t.Helper()
		for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
			_, state := clitest.Fetch(t, page+"/state")
			var v struct {
				Head   string
				Leader int
			}
			require.NoError(t, json.Unmarshal([]byte(state), &v))
			if strings.HasPrefix(v.Head, head) && strings.Count(state, `["colour","green"]`) == copies {
				return v.Leader
			}
			if time.Since(begun) > clitest.Timeout {
				t.Fatalf("the page does not say %q with %d copies: %s", head, copies, state)
			}
		}
	}

	leader := await("Healthy", 0)
	follower := (leader + 1) % root.DemoSize
	line := fmt.Sprintf("do=cut&node=%d&other=%d", min(leader, follower), max(leader, follower))
	press(line)
	press("do=write&key=colour&value=green")
	await("Partition", 2)

	press(line)
	leader = await("Healthy", 3)

	press(fmt.Sprintf("do=stop&node=%d", leader))
	await(fmt.Sprintf("1 of 3 voters down: node %d unreachable", leader+1), 3) // the web UI remembers the node's last state
	press(fmt.Sprintf("do=start&node=%d", leader))
	await("Healthy", 3)
}
