package root_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

func TestOnlyListedFlagsMayBeEmpty(t *testing.T) {
	t.Parallel()
	mayBeEmpty := []string{"after", "value", "zone", "region", "peer", "join", "moved-from", "placement-prefer"}
	for path, cmd := range commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			err := cli.CheckFlags(cmd, []string{"--" + f.Name + "="})
			if want := slices.Contains(mayBeEmpty, f.Name); (err == nil) != want {
				t.Errorf("%s --%s=: got %v, want it accepted: %t", path, f.Name, err, want)
			}
		})
	}
}

// wordsOf splits a command line, and then replaces the words that are in placeholders.
func wordsOf(line string, placeholders map[string]string) []string {
	words := strings.Fields(line)
	for i, word := range words {
		if value, ok := placeholders[word]; ok {
			words[i] = value
		}
	}
	return words
}

func TestMisreadCommandLinesAreRefused(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "app/1", "v")
	placeholders := map[string]string{
		"UNSET": "",
		"NODE":  c.Getenv["SKIFF_NODES"],
		"DIR":   filepath.Join(t.TempDir(), "dir"),
	}

	const isLiteral = "literal prefix, not a pattern"
	for line, want := range map[string]string{
		"access grant app --read UNSET":                       "use --read-all",
		"link add paris NODE --prefix UNSET":                  "use --all-keys",
		"mirror --from NODE --to NODE --into UNSET --replace": "use --strip-prefix",
		"mirror add m --from NODE --prefix UNSET":             "use --all-keys",
		"mirror promote --to-dir UNSET --yes":                 "--to-dir is empty",
		"outbox put --dir DIR --prefix UNSET event":           "use --no-prefix",
		"placement set --prefer UNSET":                        "use --no-prefer",
		"placement set --prefer ,":                            "use --no-prefer",
		"put k v --commit ,":                                  "--commit is empty",
		"del --prefix UNSET":                                  "--prefix is empty",
		"del app/1 --token-file UNSET":                        "--token-file is empty",
		"del app/1 --config UNSET -o json":                    "--config is empty",
		"batch --file UNSET":                                  "--file is empty",
		"watch UNSET":                                         "PREFIX is empty",
		"keep-previous UNSET":                                 "PREFIX is empty",
		"keep-previous":                                       "--none",
		"keep-previous a --none":                              "--none",

		"del --prefix other/ --prefix=app/":          "--prefix is given twice",
		"scan --from a --from b":                     "--from is given twice",
		"mirror add m --from NODE --into a --into b": "--into is given twice",

		"del --prefix app/*":                          "--hex-keys and 6170702f2a",
		"scan --prefix app/*":                         isLiteral,
		"append app/* v":                              isLiteral,
		"sizes app/*":                                 isLiteral,
		"watch a app/*":                               isLiteral,
		"keep-previous app/*":                         isLiteral,
		"undo backup --prefix app/*":                  isLiteral,
		"access grant app --write app/*":              isLiteral,
		"outbox put --dir DIR --prefix app/* event":   isLiteral,
		"link add paris NODE --prefix app/*":          isLiteral,
		"link plan NODE --prefix app/*":               isLiteral,
		"outbox status --prefix app/*":                isLiteral,
		"mirror --from NODE --to NODE --exclude a/*":  isLiteral,
		"mirror --from NODE --to NODE --into a/*":     isLiteral,
		"mirror add m --from NODE --prefix a/*":       isLiteral,
		"mirror add m --from NODE --exclude *.tmp":    isLiteral,
		"mirror add m --from NODE --exclude key/,tmp": isLiteral,

		"backup DIR --rate 10": "as in 10MiB or 10B",
	} {
		if r := c.Run(t, wordsOf(line, placeholders)...); r.Code != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: got %+v, want exit code 2 and %q", line, r, want)
		}
	}

	if got := c.OK(t, "scan") + c.OK(t, "mirror", "status", "-o", "jsonl"); got != "app/1\tv\n" {
		t.Errorf("after the refusals, the keys and mirrors are %q, want only app/1", got)
	}
}

func TestUnusualCommandLinesAreAccepted(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "a*", "v")
	placeholders := map[string]string{"UNSET": "", "DIR": t.TempDir()}

	for _, test := range []struct{ line, want string }{
		{"scan --prefix a --prefix a", "a*\tv\n"},
		{"scan --after UNSET", "a*\tv\n"},
		{"scan --hex-keys --prefix 612a", "a*\tv\n"},
		{"-o raw scan -o hex", "612a"},
		{"put -- --ttl= UNSET", ""},
		{"keep-previous --all-keys", ""},
		{"keep-previous --none", ""},
		{"outbox put --dir DIR --hex-keys --prefix 652a -o raw event", "e*"},
		{"outbox put --dir DIR -o raw event", "e*"},            // a stored prefix
		{"outbox put --dir DIR --no-prefix -o raw event", "2"}, // the year
	} {
		r := c.Run(t, wordsOf(test.line, placeholders)...)
		if r.Code != 0 || strings.Contains(r.Stderr, "warning") || !strings.HasPrefix(r.Stdout, test.want) {
			t.Errorf("%s: got %+v, want output that begins with %q, and no warning", test.line, r, test.want)
		}
	}
}

func TestConfigAndEnvironmentNameTheSameNodes(t *testing.T) {
	t.Parallel()
	c, dir := clitest.Single(t), t.TempDir()
	placeholders := map[string]string{"NODE": c.Getenv["SKIFF_NODES"]}
	for name, content := range map[string]string{
		"OTHER":   `{"nodes": ["127.0.0.1:1"]}`,
		"SAME":    `{"nodes": ["127.0.0.1:1", "` + address.Short(placeholders["NODE"]) + `"]}`,
		"NONODES": `{"consistency": "stale"}`,
		"TWICE":   `{"tls_ca": "ca.pem", "TLS_CA": ""}`,
	} {
		placeholders[name] = filepath.Join(dir, name)
		clitest.Write(t, placeholders[name], content)
	}

	for line, refusal := range map[string]string{
		"del --prefix user/ --config OTHER":      "SKIFF_NODES names",
		"scan --to k --config OTHER":             "SKIFF_NODES names",
		"shell --config OTHER":                   "SKIFF_NODES names",
		"scan --config TWICE":                    `"tls_ca" is there twice`,
		"scan --config OTHER --node NODE":        "",
		"mirror status --config OTHER --to NODE": "",
		"scan --config SAME":                     "",
		"scan --config NONODES":                  "",
		"help --config OTHER":                    "",
	} {
		r := c.Run(t, wordsOf(line, placeholders)...)
		if refusal == "" && (r.Code != 0 || r.Stderr != "") ||
			refusal != "" && (r.Code != 2 || !strings.Contains(r.Stderr, refusal)) {
			t.Errorf("%s: got %+v, want the refusal %q (none if empty)", line, r, refusal)
		}
	}

	c.Getenv["SKIFF_CONFIG"] = placeholders["OTHER"] // a default, which the other variable overrides
	c.OK(t, "scan")
}
