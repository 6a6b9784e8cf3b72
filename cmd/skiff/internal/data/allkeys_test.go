package data_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestRefusedPrefixSaysHowToSelectAllKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct{ command, prefix, advice string }{
		{command: "watch", prefix: "", advice: "to watch all keys, leave out PREFIX"},
		{command: "watch", prefix: "*", advice: "to watch all keys, leave out PREFIX"},
		{command: "scan --prefix", prefix: "*", advice: "for all keys, leave out --prefix"},
		{command: "del --prefix", prefix: "*", advice: "skiff scan --keys-only -0 | xargs -0 -r skiff del --\n"},
	} {
		r := c.Run(t, append(strings.Fields(test.command), test.prefix)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, test.advice) {
			t.Errorf("%s %q: got %+v, want exit code 2, and the advice %q", test.command, test.prefix, r, test.advice)
		}
	}
}
