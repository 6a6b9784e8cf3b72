package data_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestAppend checks that appended values are stored under the printed keys, and sort in append
// order, whichever node they were sent to.
func TestAppend(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.AddressesOf(clitest.StartNodes(t, 3))
	c := clitest.On(nodes...)

	var keys, values []string
	for i, value := range []string{"first", "second", "", "fourth"} {
		out := clitest.On(nodes[i%3]).With(value).OK(t, "append", "event/", "-")
		key := strings.TrimSuffix(out, "\n")
		if !regexp.MustCompile(`^event/[0-9a-v]{20}$`).MatchString(key) {
			t.Errorf("append prints %q, want event/ and 20 digits of base 32", out)
		}
		keys, values = append(keys, key), append(values, value)
		if got := c.OK(t, "get", key); got != value {
			t.Errorf("%s: %q, want %q", key, got, value)
		}
	}

	if !slices.IsSorted(keys) {
		t.Errorf("keys are not in order: %q", keys)
	}

	var want strings.Builder
	for i, key := range keys {
		want.WriteString(key + "\t" + values[i] + "\n")
	}
	if got := c.OK(t, "scan", "--prefix", "event/"); got != want.String() {
		t.Errorf("scan:\n%swant:\n%s", got, want.String())
	}
}

func TestAppendedKeyInEachFormat(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for format, want := range map[string]string{
		"raw":   "^a\tb[0-9a-v]{20}\n$",
		"table": `^a\\tb[0-9a-v]{20}` + "\n$",
		"hex":   "^610962([0-9a-f]{2}){20}\n$",
		"json":  `^\{"key":"a\\tb[0-9a-v]{20}"\}` + "\n$",
		"jsonl": `^\{"key":"a\\tb[0-9a-v]{20}"\}` + "\n$",
	} {
		if got := c.OK(t, "append", "--hex-keys", "610962", "value", "-o", format); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: append prints %q, want a match of %q", format, got, want)
		}
	}

	var records []map[string]string
	if err := json.Unmarshal([]byte(c.OK(t, "scan", "-o", "json")), &records); err != nil || len(records) != 5 {
		t.Errorf("scan prints %v, %v; want 5 records, one per format", records, err)
	}
}
