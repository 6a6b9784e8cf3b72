package data_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestSizes checks that each key prefix is listed once, largest first.
func TestSizes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	random := make([]byte, 200_000) // repeated text would be compressed to less than a block
	_, _ = rand.Read(random)
	large := string(random)
	for _, args := range [][]string{
		{"put", "user/1/name", "Ada"}, {"put", "user/1/picture", "-"}, {"put", "user/2/name", "Grace"}, {"put", "userlist", "v"},
		{"put", "", "v"}, {"put", "/", "v"}, {"put", "tab\t/1", "v"}, {"put", "--hex-keys", "ff2f01", "v"},
	} {
		c.With(large).OK(t, args...)
	}

	for _, test := range []struct {
		args []string
		want []string
	}{
		{[]string{"sizes"}, []string{"", "/", `tab\t/`, "user/", "userlist", `\xff/`}},
		{[]string{"sizes", "user"}, []string{"user/", "userlist"}},
		{[]string{"sizes", "user/"}, []string{"user/1/", "user/2/"}},
		{[]string{"sizes", "user/1/"}, []string{"user/1/name", "user/1/picture"}},
		{[]string{"sizes", "nobody/"}, nil},
		{[]string{"sizes", "user", "--separator", "i"}, []string{"user/1/name", "user/1/pi", "user/2/name", "userli"}},
		{[]string{"sizes", "--hex-keys", "75", "--separator", "6572"}, []string{"user"}},
	} {
		var got []string
		for _, line := range strings.Split(strings.TrimSuffix(c.OK(t, test.args...), "\n"), "\n")[1:] {
			_, part, _ := strings.Cut(line, "B  ")
			got = append(got, strings.TrimSpace(part))
		}

		test.want = append(test.want, "(total)")
		slices.Sort(got)
		slices.Sort(test.want)
		if !slices.Equal(got, test.want) {
			t.Errorf("skiff %q: %q, want %q", test.args, got, test.want)
		}
	}

	c.OK(t, "compact") // flush the keys to table files
	if out := c.OK(t, "sizes", "user/", "-o", "jsonl"); !strings.HasPrefix(out, `{"prefix":"user/1/","bytes":`) ||
		strings.HasPrefix(out, `{"prefix":"user/1/","bytes":0}`) {
		t.Errorf("sizes prints %s, want the largest prefix user/1/ first, with more than 0 bytes", out)
	}
	if out := c.OK(t, "sizes", "--hex-keys", "ff", "-o", "json"); !strings.HasPrefix(out, `[{"prefix_b64":"/y8=","bytes":`) {
		t.Errorf("sizes prints %s, want the binary prefix first, as prefix_b64 /y8=", out)
	}
}

// The table includes the largest prefix, although it sorts after more than a thousand other
// prefixes.
func TestSizesOfManyPrefixes(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	var lines strings.Builder
	for i := range 1200 {
		fmt.Fprintf(&lines, "%04d:a\tv\nzoo:%d\t%s\n", i, i, rand.Text()+rand.Text())
	}
	c.With(lines.String()).OK(t, "load", "-", "--format", "tsv")
	c.OK(t, "compact")

	table := c.OK(t, "sizes", "--separator", ":")
	rows := strings.Split(strings.TrimSpace(table), "\n")[1:]
	n := len(rows)
	if n < 3 || n > 22 { // up to sizeTableRows prefixes, the rest and the total
		t.Fatalf("got %d rows, want 3 to 22:\n%s", n, table)
	}
	if !strings.HasSuffix(rows[0], "KiB  zoo:") {
		t.Errorf("the first row is %q, want zoo: with a size in KiB", rows[0])
	}
	if strings.HasPrefix(rows[n-3], "0 B") {
		t.Errorf("the row of the last prefix is %q, want more than 0 B", rows[n-3])
	}
	if !strings.HasSuffix(rows[n-2], "(rest)") {
		t.Errorf("the last row but one is %q, want the rest", rows[n-2])
	}
	if !strings.HasSuffix(rows[n-1], "KiB  (total)") {
		t.Errorf("the last row is %q, want the total in KiB", rows[n-1])
	}

	if r := c.Run(t, "sizes", "--separator", ""); r.Code != 2 {
		t.Errorf("an empty separator: got %+v, want exit code 2", r)
	}
}

func TestSizesOfAnEmptyPrefix(t *testing.T) {
	t.Parallel()
	if r := clitest.Single(t).Run(t, "sizes", ""); r.Code != 2 || !strings.Contains(r.Stderr, "leave it out") {
		t.Errorf("got %+v, want exit code 2, and the advice to leave it out", r)
	}
}
