package node_test

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A backup with roles is restored without TLS, but not served. With --insecure, an anonymous caller
// of --api gets what a client without TLS gets.
func TestRestoredRolesWithoutTLS(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		permission           string
		wantCode, wantStatus int
	}{
		{permission: "--read-all", wantCode: 0, wantStatus: http.StatusOK},
		{permission: "--administer", wantCode: 9, wantStatus: http.StatusForbidden},
	} {
		dir, addresses := t.TempDir(), clustertest.FreeAddresses(t, 3)
		original, restored, api := addresses[0], addresses[1], address.Short(addresses[2])
		secret, file, data := filepath.Join(dir, "secret"), filepath.Join(dir, "backup"), filepath.Join(dir, "data")
		c := clitest.On(original)
		clitest.Write(t, secret, c.OK(t, "secret"))
		c.Getenv["SKIFF_SECRET_FILE"] = secret
		s := c.StartServe(t, original, "--in-memory")
		s.AwaitLine(t, "ready ")
		c.OK(t, "put", "k", "v")
		c.OK(t, "access", "grant", "app", test.permission)
		c.OK(t, "backup", file)
		s.Stop()
		s.AwaitCode(t)

		plain := clitest.On(restored)
		plain.OK(t, "restore", file, restored, "--dir", data)
		r := plain.Run(t, "serve", restored, "--dir", data)
		if r.Code != 2 || !strings.Contains(r.Stderr, "--secret-file") || !strings.Contains(r.Stderr, "--insecure") {
			t.Errorf("%s: got %+v, want a refusal that names both flags", test.permission, r)
		}

		s = plain.StartServe(t, restored, "--dir", data, "--insecure", "--api", api)
		s.AwaitLine(t, "ready ")
		code := plain.Run(t, "get", "k").Code
		status, _ := clitest.Fetch(t, "http://"+api+"/kv/k")
		if code != test.wantCode || status != test.wantStatus {
			t.Errorf("got the exit code %d and the status %d, want %+v", code, status, test)
		}
		s.Stop()
		s.AwaitCode(t)
	}
}
