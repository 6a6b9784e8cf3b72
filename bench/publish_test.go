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
// differ from their section, and numbers in the prose that appear nowhere in the full report.
func misquotations(p page, r results) (problems []string) {
	if current, err := p.quote(r); err != nil {
		problems = append(problems, err.Error())
	} else if current != p.text {
		problems = append(problems, "a table differs from the results; run `go run . publish`")
	}

	prose := quotation.ReplaceAllString(p.text, "")
	if strings.Contains(prose, "<!-- bench:") {
		problems = append(problems, "a quotation is malformed, or lacks its end")
	}

	known := number.FindAllString(report(r), -1)
	for _, n := range number.FindAllString(proseOnResults(p.path, prose), -1) {
		if !slices.Contains(known, n) {
			problems = append(problems, "the report does not have the figure "+n)
		}
	}
	return problems
}

// proseOnResults returns the part of a page's prose whose figures come from the report.
func proseOnResults(path, prose string) string {
	switch path {
	case "README.md":
		return strings.Join(regexp.MustCompile(`(?m)^.*per second.*$`).FindAllString(prose, -1), "\n")
	case "docs/performance-results.md":
		before, others, _ := strings.Cut(prose, "\n## Other measurements\n")
		_, after, _ := strings.Cut(others, "\n## ")
		return before + after
	}
	return ""
}

// committed returns the results and the pages of this repository.
func committed(t *testing.T) (results, []page) {
	t.Helper()
	r, err := loadResults("results")
	require.NoError(t, err)
	pages, err := readPages("..")
	require.NoError(t, err)
	return r, pages
}

func TestPagesQuoteTheResults(t *testing.T) {
	r, pages := committed(t)
	for _, run := range r.Runs {
		if run.Failure != "" {
			t.Errorf("the part %s failed: %s", run.Part, run.Failure)
		}
	}

	if readFile(t, "results/report.md") != publishedReport(r, pages) {
		t.Error("results/report.md is not the published report; run `go run . publish`")
	}
	for _, p := range allPlots(r) {
		if readFile(t, filepath.Join("results", p.file)) != p.svg {
			t.Errorf("results/%s differs from the results; run `go run . publish`", p.file)
		}
	}

	for _, p := range pages {
		for _, problem := range misquotations(p, r) {
			t.Errorf("%s: %s", p.path, problem)
		}
	}
	if !strings.Contains(readFile(t, "../README.md"), "<!-- bench:headline -->") {
		t.Error("README.md does not quote the section headline")
	}
}

func TestPagesShowEachPlot(t *testing.T) {
	plots, _ := filepath.Glob("results/*.svg")
	if len(plots) == 0 {
		t.Fatal("results has no plots")
	}

	_, pages := committed(t)
	for _, path := range plots {
		shows := func(p page) bool {
			return strings.Contains(p.text, "]("+p.resultsLink()+"/"+filepath.Base(path)+")")
		}
		if !slices.ContainsFunc(pages, shows) {
			t.Errorf("neither README nor the manual shows %s", path)
		}
	}
}

// publishSample publishes sampleResults in a new repository, whose README quotes the headline.
func publishSample(t *testing.T) (root string) {
	t.Helper()
	root = t.TempDir()
	dir := filepath.Join(root, "bench", "results")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, sampleResults().save(dir, "throughput"))

	const readme = "6,000 gets per second.\n<!-- bench:headline -->\nold\n<!-- /bench -->\nSince 1999.\n"
	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), []byte(readme), 0o644))
	require.NoError(t, publish(root))
	return root
}

func TestPublish(t *testing.T) {
	r := sampleResults()
	text := readFile(t, filepath.Join(publishSample(t), "README.md"))
	if !strings.Contains(text, renderHeadline(r)) || !strings.HasSuffix(text, "\n<!-- /bench -->\nSince 1999.\n") {
		t.Fatalf("published page:\n%s", text)
	}
	if problems := misquotations(page{path: "README.md", text: text}, r); problems != nil {
		t.Errorf("published page: %q", problems)
	}

	for _, edit := range [][2]string{
		{"| 6,000", "| 7,000"},
		{"6,000 gets", "6,100 gets"},
		{"bench:headline", "bench:nothing"},
		{"bench:headline", "bench:large"},
		{"<!-- /bench -->", ""},
	} {
		edited := page{path: "README.md", text: strings.Replace(text, edit[0], edit[1], 1)}
		if misquotations(edited, r) == nil {
			t.Errorf("the edit %q is not noticed", edit)
		}
	}
}

func TestOnlyThePublishedReportOmitsQuotedSections(t *testing.T) {
	const quoted, unquoted = "## Headline figures", "## Over TCP"
	dir := filepath.Join(publishSample(t), "bench", "results")

	published := readFile(t, filepath.Join(dir, "report.md"))
	if strings.Contains(published, quoted) || !strings.Contains(published, unquoted) {
		t.Errorf("want %q without %q in the published report:\n%s", unquoted, quoted, published)
	}

	require.NoError(t, writeReport(dir))
	full := readFile(t, filepath.Join(dir, "report.md"))
	if !strings.Contains(full, quoted) || !strings.Contains(full, unquoted) {
		t.Errorf("want %q and %q in the full report:\n%s", unquoted, quoted, full)
	}
}
