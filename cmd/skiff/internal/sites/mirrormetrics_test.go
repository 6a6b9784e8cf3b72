package sites_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A periodic mirror keeps running while its source is down, so its metrics have to show that.
func TestMirrorExportsWhetherItIsUp(t *testing.T) {
	t.Parallel()
	source := clitest.StartNodes(t, 1)[0]
	mirror := clitest.On().Start(t, "mirror", "--from", source.Address(), "--to-dir", t.TempDir(), "--into", "copy/",
		"--every", "100ms", "--timeout", "1s", "--http", "127.0.0.1:0")
	ctx, url := clitest.Bounded(t), "http://"+mirror.HTTPAddress(t)+"/metrics"
	mirror.Mute()
	defer func() { mirror.Stop(); mirror.AwaitCode(t) }()

	await := func(line string) {
		t.Helper()
		for ; ; time.Sleep(10 * time.Millisecond) {
			_, body := clitest.Fetch(t, url)
			if strings.Contains(body, line) {
				return
			}
			if ctx.Err() != nil || !strings.Contains(body, "skiff_mirror_up") {
				t.Fatalf("the metrics lack %q", line)
			}
		}
	}

	await(`skiff_mirror_up{into="copy/"} 1`)
	require.NoError(t, source.Stop(ctx))
	await(`skiff_mirror_up{into="copy/"} 0`)
}
