package duration_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/duration"
)

func TestParse(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1.5d": 36 * time.Hour, ".5d": 12 * time.Hour, "1d12h": 36 * time.Hour, "30m1d": day + 30*time.Minute,
		"-1d1h": -25 * time.Hour, "0d": 0, "0": 0, "90s": 90 * time.Second, "36500d": 36500 * day,
	} {
		if got, err := duration.Parse(text); got != want || err != nil {
			t.Errorf("%s: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestParseNamesTheUnits(t *testing.T) {
	for _, text := range []string{
		"", "d", ".d", "1w", "7days", "7D", "1ds", "1d5", "1 d", "1..5d",
		"106752d", "106751d24h", "99999999999999999999d",
	} {
		if got, err := duration.Parse(text); err == nil || !strings.Contains(err.Error(), "as in 7d") {
			t.Errorf("%q: got %v, %v, want an error with 'as in 7d'", text, got, err)
		}
	}
}

// Whatever package time accepts keeps its meaning.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"1h30m", "0", "-1.5µs", "7d"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := duration.Parse(text)
		if want, invalid := time.ParseDuration(text); invalid == nil && (got != want || err != nil) {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	})
}
