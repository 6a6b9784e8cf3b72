package root_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// SKIFF_DEMO_HTTP gives the web UI a fixed port, which a container can publish.
func TestDemoAddress(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	free, err := freeport.Addresses(1)
	require.NoError(t, err)
	_, port, _ := strings.Cut(free[0], "/tcp/")
	cluster, err := root.StartDemoCluster(t.Context(), t.TempDir(), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, cluster.Stop()) }()
	e := cli.ProcessEnv()
	e.Getenv = func(name string) string { return map[string]string{"SKIFF_DEMO_HTTP": ":" + port}[name] }

	url, stop, err := root.ServeDemo(e, cluster)
	require.NoError(t, err)
	defer func() { require.NoError(t, stop()) }()
	response, err := http.Get(url)
	require.NoError(t, err)
	defer response.Body.Close()
	if url != "http://127.0.0.1:"+port || response.StatusCode != http.StatusOK {
		t.Errorf("got %s at %s, want 200 at http://127.0.0.1:%s", response.Status, url, port)
	}
	if _, _, err := root.ServeDemo(e, cluster); err == nil || !strings.Contains(err.Error(), "SKIFF_DEMO_HTTP") {
		t.Errorf("with a port that is in use: got %v, want an error that names SKIFF_DEMO_HTTP", err)
	}
}
