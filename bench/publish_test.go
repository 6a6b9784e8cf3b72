package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

var number = regexp.MustCompile(`\d+(,\d{3})*(\.\d+)?`)

// misquotations returns the claims of a page that the results do not support: quotations that
// differ from their section, and numbers in the prose that appear nowhere in the report.
func misquotations(path, page string, r results) (problems []string) {
	if current, err := quote(page, r); err != nil {
		problems = append(problems, err.Error())
	} else if current != page {
		problems = append(problems, "a table differs from the results; run `go run . publish`")
	}
	prose := quotation.ReplaceAllString(page, "")
	if strings.Contains(prose, "<!-- bench:") {
		problems = append(problems, "a quotation is malformed, or lacks its end")
	}
	switch filepath.Base(path) {
	case "README.md":
		prose = strings.Join(regexp.MustCompile(`(?m)^.*per second.*$`).FindAllString(prose, -1), "\n")
	case "performance-results.md":
		prose, _, _ = strings.Cut(prose, "\n## Other measurements\n")
	default:
		prose = ""
	}
	known := number.FindAllString(report(r), -1)
	for _, n := range number.FindAllString(prose, -1) {
		if !slices.Contains(known, n) {
			problems = append(problems, "the report does not have the figure "+n)
		}
	}
	return problems
}

func TestPagesQuoteTheResults(t *testing.T) {
	r, err := loadResults("results")
	require.NoError(t, err)
	if readFile(t, "results/report.md") != report(r) {
		t.Error("results/report.md differs from the results; run `go run . publish`")
	}
	for _, run := range r.Runs {
		if run.Failure != "" {
			t.Errorf("the part %s failed: %s", run.Part, run.Failure)
		}
	}
	for _, path := range quotingPages("..") {
		for _, problem := range misquotations(path, readFile(t, path), r) {
			t.Errorf("%s: %s", path, problem)
		}
	}
	if !strings.Contains(readFile(t, "../README.md"), "<!-- bench:headline -->") {
		t.Error("README.md does not quote the section headline")
	}
}

func TestPublish(t *testing.T) {
	root, r := t.TempDir(), sampleResults()
	dir, readme := filepath.Join(root, "bench", "results"), filepath.Join(root, "README.md")
	os.MkdirAll(dir, 0o755)
	r.save(dir, "throughput")
	os.WriteFile(readme, []byte("6,000 gets per second.\n<!-- bench:headline -->\nold\n<!-- /bench -->\nSince 1999.\n"), 0o644)
	require.NoError(t, publish(root))
	page := readFile(t, readme)
	if !strings.Contains(page, renderHeadline(*r.Throughput)) || !strings.HasSuffix(page, "\n<!-- /bench -->\nSince 1999.\n") {
		t.Fatalf("published page:\n%s", page)
	}
	if problems := misquotations(readme, page, r); problems != nil {
		t.Errorf("published page: %q", problems)
	}
	for _, edit := range [][2]string{
		{"| 6,000", "| 7,000"},
		{"6,000 gets", "6,100 gets"},
		{"bench:headline", "bench:nothing"},
		{"bench:headline", "bench:large"},
		{"<!-- /bench -->", ""},
	} {
		if misquotations(readme, strings.Replace(page, edit[0], edit[1], 1), r) == nil {
			t.Errorf("the edit %q is not noticed", edit)
		}
	}
}
