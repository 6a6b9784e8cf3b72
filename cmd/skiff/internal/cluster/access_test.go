package cluster_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// Roles need no admin, and their commands warn of nothing. A denial's command can be pasted.
func TestRolesWithoutAdmin(t *testing.T) {
	t.Parallel()
	_, member, client := clitest.MakeCertificates(t)
	address := clustertest.FreeAddresses(t, 1)[0]
	clitest.StartServe(t, append([]string{address, "--in-memory"}, member...)...).AwaitReady(t, address)
	run := func(flags []string, command string, code int) (stderr string) {
		t.Helper()
		r := clitest.On(address).Run(t, append(strings.Fields(command), flags...)...)
		if r.Code != code || code == 0 && r.Stderr != "" {
			t.Errorf("%s: got %+v, want exit code %d, and no warning", command, r, code)
		}
		return r.Stderr
	}

	run(member, "access check app read order/1", 9)
	_, advice, _ := strings.Cut(run(client, "get order/1", 9), "allow it with 'skiff ")
	grant, _, _ := strings.Cut(advice, "'")
	run(member, strings.ReplaceAll(grant, `"`, ""), 0)
	run(member, "put order/1 v", 0)
	run(client, "get order/1", 0)
	run(client, "put order/1 w", 9)

	for _, command := range []string{"check app read order/1", "list", "token app", "token app --revoke", "remove app"} {
		run(member, "access "+command, 0)
	}
	run(client, "get order/1", 9)
}

// A role without any permission is not told to get more than its command needs.
func TestDenialNamesTheLeastPermission(t *testing.T) {
	t.Parallel()
	_, member, client := clitest.MakeCertificates(t)
	address := clustertest.FreeAddresses(t, 1)[0]
	clitest.StartServe(t, append([]string{address, "--in-memory"}, member...)...).AwaitReady(t, address)
	c := clitest.On(address)

	for command, flag := range map[string]string{
		"peers":            "--read",
		"stats":            "--read",
		"put k v":          "--write",
		"put k v --ttl 1h": "--write",
	} {
		r := c.Run(t, append(strings.Fields(command), client...)...)
		if want := "'skiff access grant app " + flag + " PREFIX'"; r.Code != 9 || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: got %+v, want exit code 9, and the advice %s", command, r, want)
		}
	}

	c.OK(t, append(strings.Fields("access grant app --read unused/"), member...)...)
	c.OK(t, append([]string{"peers"}, client...)...)
}

func TestGrantOfAStarAdvisesTheFlagForAllKeys(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--read", "--write", "--create"} {
		r := clitest.On().Run(t, "access", "grant", "app", flag, "*")
		if want := "use " + flag + "-all"; r.Code != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("got %+v, want exit code 2 and %q", r, want)
		}
	}
}
