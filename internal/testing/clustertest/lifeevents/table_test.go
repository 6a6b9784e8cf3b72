package lifeevents_test

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// outcome is what a feature does after an event.
type outcome struct {
	word  string // as in the manual's table
	cause error  // why it stops
}

var (
	continues = outcome{word: "continues"}
	returns   = outcome{word: "returns"} // to the state of the copy
)

func stops(cause error) outcome { return outcome{word: "stops", cause: cause} }

func continuesIf(hasLaterState bool) outcome {
	if hasLaterState {
		return continues
	}
	return returns
}

// causes has, for each feature that can stop, a pattern for the reasons that it may give.
var causes = map[string]string{
	"roles and tokens": `has roles|create a new token`,
	"cursors":          `wrong cursor`,
	"caches":           `cluster mismatch|TLS`,
	"links":            `link resume|TLS`,
	"mirrors":          `another cluster|rolled back`,
	"outboxes":         `belongs to cluster`,
	"backups":          `keeps the old files`,
	"queues":           `skiff put`,
	"the drop-in":      `delete the marker`,
}

// Each cell of the manual's table sets a feature up, takes a copy, writes on, and lets the event
// happen. The feature must then have the cell's outcome. No cell may be missing or empty.
func TestFeaturesAfterLifeEvents(t *testing.T) {
	manual := readTable(t, "../../../../docs/lifecycle.md")
	if got, want := slices.Sorted(maps.Keys(manual)), slices.Sorted(maps.Keys(features)); !slices.Equal(got, want) {
		t.Fatalf("the manual has the rows %q, want %q", got, want)
	}

	for row := range features {
		for column := range events {
			t.Run(row+"/"+column, func(t *testing.T) {
				if column != "restore" {
					testmode.OnlyFull(t)
				}
				t.Parallel()

				clustertest.Bubble(t, func(t *testing.T) {
					got, want := runCell(t, row, column), manual[row][column]
					if got.word != want {
						t.Fatalf("got %q (%v), and the manual says %q", got.word, got.cause, want)
					}

					explains := got.cause != nil && regexp.MustCompile(causes[row]).MatchString(got.cause.Error())
					if want == "stops" && !explains {
						t.Errorf("got the cause %v, want one that matches %q", got.cause, causes[row])
					}
				})
			})
		}
	}
}

func runCell(t *testing.T, row, column string) outcome {
	voters := 3
	if row == "the drop-in" {
		voters = 1
	}
	w := newWorld(t, voters)
	defer w.stopAll() // before the test removes the directories
	observe := features[row](w)

	w.subject = events[column](w)
	if err := w.subject.start(); err != nil {
		return stops(err)
	}
	return observe()
}

// readTable returns the cells of the page's table of outcomes, by row and column, without emphasis.
func readTable(t *testing.T, page string) map[string]map[string]string {
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	outcomes := regexp.MustCompile(`(?m)^\| feature \| drill (.+\n)+`).FindString(string(text))
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(outcomes, "*", "")), "\n")
	if len(lines) < 3 {
		t.Fatalf("%s has no table of outcomes", page)
	}

	cellsOf := func(line string) []string { return strings.Split(strings.Trim(line, "| "), " | ") }
	columns := cellsOf(lines[0])
	rows := map[string]map[string]string{}
	for _, line := range lines[2:] { // below the heading's rule
		cells := cellsOf(line)
		if len(cells) != len(columns) || len(columns) != 1+len(events) {
			t.Fatalf("the row %q has %d outcomes, want %d", cells[0], len(cells)-1, len(events))
		}

		rows[cells[0]] = map[string]string{}
		for i, column := range columns {
			rows[cells[0]][column] = cells[i]
		}
	}
	return rows
}
