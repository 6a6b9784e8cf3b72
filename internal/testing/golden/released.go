package golden

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

var release = flag.Bool("golden.release", false,
	"add what a new release offers to the lists of what released versions offer")

// Released fails the test if a line of file is missing from offered. Each line is something that
// users of a released version rely on, such as the name of a flag or a metric. Anything not in the
// file may still change. At a release, run the test with -golden.release to add the new items.
func Released(t *testing.T, file string, offered []string) {
	t.Helper()
	content, err := os.ReadFile(file)
	if err != nil && (!*release || !errors.Is(err, fs.ErrNotExist)) {
		t.Fatal(err)
	}

	var gone []string
	for line := range strings.Lines(string(content)) {
		if line = strings.TrimSuffix(line, "\n"); !slices.Contains(offered, line) {
			gone = append(gone, line)
		}
	}
	if len(gone) > 0 {
		t.Fatalf("users of a released version rely on this, which is gone or means something else:\n\n%s\n\n"+
			"If users gain from that, and no stored data has it, delete it from %s, and add the upgrade step to the changelog.",
			strings.Join(gone, "\n"), file)
	}

	if *release {
		slices.Sort(offered)
		all := strings.Join(slices.Compact(offered), "\n") + "\n"
		if err := os.WriteFile(file, []byte(all), 0o644); err != nil { //nolint:gosec // a source file
			t.Fatal(err)
		}
	}
}
