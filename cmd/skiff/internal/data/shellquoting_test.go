package data_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// awkwardValues returns each byte but NUL, which no shell variable can hold, a list of special texts,
// and seeded mixtures of them.
func awkwardValues(mixtures int) []string {
	special := []string{
		"", " ", "'", `"`, `\`, "$'", "#", "~", ":~", "=~", ";", "&&", "||", "2>", "-", "--ttl", "del", "\r\n", "\x01", "\x7f",
		`{"a":[1,"b"]}`, "$HOME", "Köln", "😀", "\u0085", "\u00a0", "\u2028", "\u3000", "\ufeff", "\ufffd",
	}
	values := append([]string{}, special...)
	for b := 1; b <= 0xff; b++ {
		values = append(values, string([]byte{byte(b)}))
	}

	random := rand.New(rand.NewPCG(1, 2))
	for range mixtures {
		var value strings.Builder
		for range 1 + random.IntN(3) {
			value.WriteString(special[random.IntN(len(special))])
			value.WriteString([]string{"", "7", string(rune(1 + random.IntN(0x7f)))}[random.IntN(3)])
		}
		values = append(values, value.String())
	}
	return values
}

// quoter is a program that quotes each of its arguments, and prints a NUL after each.
type quoter struct {
	name, locale string
	command      []string
	textOnly     bool // it takes only UTF-8, and leaves a line break inside the quotes
}

var (
	printfQ    = []string{"bash", "-c", `printf '%q\0' "$@"`, "bash"}
	expansionQ = []string{"bash", "-c", `for v; do printf '%s\0' "${v@Q}"; done`, "bash"}

	quoters = []quoter{
		{name: "printf %q in C", locale: "C", command: printfQ},
		{name: "printf %q in UTF-8", locale: "C.UTF-8", command: printfQ},
		{name: "${v@Q} in C", locale: "C", command: expansionQ},
		{name: "${v@Q} in UTF-8", locale: "C.UTF-8", command: expansionQ},
		{
			name:     "shlex.quote",
			locale:   "C.UTF-8",
			command:  []string{"python3", "-c", `import shlex, sys; [print(shlex.quote(v), end="\0") for v in sys.argv[1:]]`},
			textOnly: true,
		},
		{
			name:     "@sh",
			locale:   "C.UTF-8",
			command:  []string{"jq", "-nj", `$ARGS.positional[] | @sh + "\u0000"`, "--args", "--"},
			textOnly: true,
		},
	}
)

// quote returns the quoted form of each value that q can take. It skips the test without the program.
func (q quoter) quote(t *testing.T, values []string) map[string]string {
	t.Helper()
	if err := exec.Command(q.command[0], append(q.command[1:], "probe")...).Run(); err != nil {
		t.Skipf("%s is not installed, or too old: %v", q.command[0], err)
	}

	var taken []string
	cmd := exec.Command(q.command[0], q.command[1:]...)
	cmd.Env = append(os.Environ(), "LC_ALL="+q.locale)
	for _, value := range values {
		if !q.textOnly || utf8.ValidString(value) {
			taken = append(taken, value)
			cmd.Args = append(cmd.Args, value)
		}
	}

	out, err := cmd.Output()
	require.NoError(t, err)
	words := strings.Split(string(out), "\x00")
	quoted := map[string]string{}
	for i, value := range taken {
		quoted[value] = words[i]
	}
	return quoted
}

// Each command stores exactly the key and the value that a program has quoted. Only a line break
// inside quotes is refused.
func TestQuotedWordsAreReadBack(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	values := awkwardValues(200)
	for _, q := range quoters {
		t.Run(q.name, func(t *testing.T) {
			c := clitest.Single(t)
			quoted := q.quote(t, values)

			// In the shell, as in any other, a value can look like a flag, and - is standard input.
			for command, put := range map[string]string{"batch": "put", "txn": "put", "shell": "put --"} {
				var script strings.Builder
				want := valuesByKey{}
				for value, word := range quoted {
					line := fmt.Sprintf("%s k/%s %s\n", put, word, word)
					switch {
					case q.textOnly && strings.Contains(value, "\n"):
						if r := c.With(line).Run(t, command); r.Code == 0 {
							t.Errorf("%s of %q: got %+v, want a refusal", command, line, r)
						}
					case command != "shell" || value != "-":
						script.WriteString(line)
						want["k/"+value] = value
					}
				}

				c.With(script.String()).OK(t, command)
				got := takeAll(t, c)
				for key, value := range want {
					if stored, found := got[key]; !found || stored != value {
						t.Errorf("%s of %s: got %q (found: %t), want %q", command, quoted[value], stored, found, value)
					}
				}
				if len(got) != len(want) {
					t.Errorf("%s: got %d keys, want %d", command, len(got), len(want))
				}
			}
		})
	}
}

// printf %q leaves a space other than ASCII's bare, and escapes that of ASCII with a backslash.
func TestSpacesAtTheEndsOfALine(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for line, want := range map[string]string{
		`put k v\ `:                           "v ",
		"put k v\\  \t\r":                     "v ",
		"put k v\u00a0":                       "v\u00a0",
		"put k \u3000":                        "\u3000",
		"put k v\\'\u00a0":                    "v'\u00a0",
		"\u00a0put k v \t":                    "v",
		"put k v\f":                           "v",
		"put k v \u00a0":                      "v",
		"put k 'v'\u00a0":                     "v",
		"put k [1]\u00a0":                     "[1]",
		` {"key":"k","value":"v"}` + "\u00a0": "v",
	} {
		r := c.With(line+"\n").Run(t, "batch")
		if got := takeAll(t, c)["k"]; r.Code != 0 || got != want {
			t.Errorf("%q: got %+v and the value %q, want %q", line, r, got, want)
		}
	}
}
