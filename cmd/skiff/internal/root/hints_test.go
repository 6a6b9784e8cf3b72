package root_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// If the user types a command name from another tool, or the wrong arguments, the error suggests
// the right command.
func TestHints(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"ls":                            "scan",
		"rm k":                          "del",
		"set k v":                       "put",
		"members":                       "peers",
		"export x":                      "dump",
		"scan user/":                    `'skiff scan' takes no argument "user/"; for the keys that begin with it, use --prefix`,
		"peers x":                       `'skiff peers' takes no argument "x"`,
		"exists k":                      "has",
		"info":                          "stats",
		"ping":                          "peers",
		"get --prefix a":                "'skiff scan --prefix' lists",
		"watch --prefix a":              "'skiff watch' takes PREFIX as an argument",
		"keep-previous --prefix a":      "'skiff keep-previous' takes PREFIX as an argument",
		"serve":                         "name this node's address, as in: skiff serve 127.0.0.1:9490 --dir data",
		"serve 127.0.0.1:1 127.0.0.1:2": "2 addresses are given",
		"put k -5":                      "as in: skiff put k -- -5\n",
		"put k -v":                      "as in: skiff put k -- -v\n",
		"append log/ -v":                "as in: skiff append log/ -- -v\n",
		"cas k 1 -7.5":                  "as in: skiff cas k 1 -- -7.5\n",
		"put $k {a} -5":                 `as in: skiff put '$k' '{a}' -- -5`,
		"lock job pg_dump -U app":       "the command and its flags come after --",
		"lock job pg_dump --host db":    "the command and its flags come after --",
		"lock job nice -5 make":         "the command and its flags come after --",
		"get":                           "got 0 arguments, want: skiff get KEY\n",
		"relocate a":                    "got 1 arguments, want: skiff relocate ",
		"access grant":                  "got 0 arguments, want: skiff access grant ROLE",
		"put k v --ttl 5":               "a duration needs a unit, as in 5s",
		"put k v --ttl 2w":              "use the units d, h, m, s and ms, as in 7d",
		"set a 1":                       "\tput\n\tget\n",

		"serve 127.0.0.1:1 --dir d --nonvoter": "--nonvoter needs --join; " +
			"for a node with --await-join, add it with 'skiff join --nonvoter' instead",
		"serve 127.0.0.1:1":                    "--dir is empty; name a data directory, or set --in-memory",
		"serve 127.0.0.1:1 --dir d --peer x:y": "--peer address",
		"serve 127.0.0.1:1 --dir d --peer 127.0.0.1:2 --await-join": "--peer bootstraps a new cluster, " +
			"and cannot be combined with --await-join",
		"serve 127.0.0.1:1 --dir d --expect 3": "--expect needs --peer, " +
			"or a discovery source that finds the other nodes",
		"serve 127.0.0.1:1 --dir d --join dns:db":           "missing port",
		"serve 127.0.0.1:1 --dir d --join mdns:shop":        "mdns:shop needs TLS",
		"serve 127.0.0.1:1 --dir d --heartbeat-timeout 1us": "--heartbeat-timeout 1µs is below",
		"serve nowhere --dir d":                             `address "nowhere"`,
		"serve 127.0.0.1:1 --dir d --zone a/b":              "--region or --zone",
	} {
		r := (&clitest.CLI{}).Run(t, strings.Fields(line)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, want) || strings.Contains(r.Stderr, "option ") {
			t.Errorf("skiff %s: exit code %d, %q; want %q", line, r.Code, r.Stderr, want)
		}
	}
	if r := (&clitest.CLI{}).Run(t, "put", "-x"); r.Code != 2 || strings.Contains(r.Stderr, "come after --") {
		t.Errorf("a misspelt flag: got %+v, want exit code 2 and no hint about --", r)
	}
	c := clitest.Single(t)
	c.OK(t, "put", "k", "--", "-5")
	if got := c.OK(t, "get", "k"); got != "-5" {
		t.Errorf(`got %q, want "-5"`, got)
	}
}

// Without --, the flag -h of the locked command must not pass for a request for help.
func TestLockWithoutDashes(t *testing.T) {
	t.Parallel()
	c := &clitest.CLI{}
	help := c.OK(t, "help", "lock")

	for _, line := range []string{"lock job pg_dump -h db", "lock job df --help"} {
		r := c.Run(t, strings.Fields(line)...)
		if r.Code != 2 || r.Stdout != "" || strings.Count(r.Stderr, "come after --") != 1 {
			t.Errorf("skiff %s: got %+v, want a usage error that names --", line, r)
		}
	}
	for _, line := range []string{"lock -h", "lock job -h", "lock job -h -- df"} {
		if got := c.OK(t, strings.Fields(line)...); got != help {
			t.Errorf("skiff %s: got %q, want the help", line, got)
		}
	}
}

// The error for an invalid setting names the setting, and gives an example.
func TestConfigHints(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "skiff.json")
	for content, want := range map[string]string{
		`{"nodes": "127.0.0.1:9490"}`:  `["127.0.0.1:9490"]`,
		`{"timeout": "5"}`:             `missing unit`,
		`{"node": ["127.0.0.1:9490"]}`: `unknown field "node"`,
	} {
		clitest.Write(t, file, content)
		if r := (&clitest.CLI{}).Run(t, "get", "k", "--config", file); r.Code != 2 ||
			!strings.Contains(r.Stderr, "config "+file+": ") || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: %+v, want %q", content, r, want)
		}
	}
}
