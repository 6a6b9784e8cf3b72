package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// quotation matches a report section embedded in a documentation page, and captures its name. Both
// markers must be on their own lines:
//
//	<!-- bench:headline -->
//	<!-- /bench -->
var quotation = regexp.MustCompile(`(?ms)^<!-- bench:(\S*) -->\n.*?^<!-- /bench -->$`)

// plotLink matches the report's link to a plot.
var plotLink = regexp.MustCompile(`\]\(([\w-]+\.svg)\)`)

// page is a Markdown file of the repository that may quote the report.
type page struct {
	path string // from the repository's root, with slashes
	text string
}

// readPages returns README.md and the manual of the repository at root.
func readPages(root string) (pages []page, _ error) {
	repository := os.DirFS(root)
	manual, _ := fs.Glob(repository, "docs/*.md") // the pattern is valid

	for _, path := range append(manual, "README.md") {
		text, err := fs.ReadFile(repository, path)
		if err != nil {
			return nil, err
		}
		pages = append(pages, page{path: path, text: string(text)})
	}
	return pages, nil
}

// resultsLink returns the relative link from the page to the directory of the results.
func (p page) resultsLink() string {
	return strings.Repeat("../", strings.Count(p.path, "/")) + "bench/results"
}

// quote returns the page's text with each quotation replaced by the current text of its section.
// An empty quotation stays empty until its part has been measured.
func (p page) quote(r results) (quoted string, err error) {
	quoted = quotation.ReplaceAllStringFunc(p.text, func(old string) string {
		name := quotation.FindStringSubmatch(old)[1]
		i := slices.IndexFunc(sections, func(s section) bool { return s.name == name })
		if i < 0 {
			err = errors.Join(err, fmt.Errorf("the report has no section %q; see sections in bench/report.go", name))
			return old
		}

		text := sections[i].render(r)
		if text == "" {
			if strings.Count(old, "\n") > 1 {
				err = errors.Join(err, fmt.Errorf("section %q has no results; measure its part with -out results", name))
			}
			return old
		}

		text = plotLink.ReplaceAllString(text, "]("+p.resultsLink()+"/$1)")
		return fmt.Sprintf("<!-- bench:%s -->\n\n%s\n<!-- /bench -->", name, text)
	})
	return quoted, err
}

// publishedIntroduction leads from the committed report to the tables that it leaves out.
const publishedIntroduction = "The [manual](../../docs/performance-results.md) has the main results, the plots and " +
	"the machine of each run. This page has the remaining tables."

// publishedReport returns the report that is committed: the sections that no page quotes.
func publishedReport(r results, pages []page) string {
	quoted := map[string]bool{}
	for _, p := range pages {
		for _, match := range quotation.FindAllStringSubmatch(p.text, -1) {
			quoted[match[1]] = true
		}
	}

	remaining := slices.DeleteFunc(slices.Clone(sections), func(s section) bool { return quoted[s.name] })
	return paragraphs(reportHeading, publishedIntroduction, renderSections(remaining, r))
}

// publish updates the quotations in the pages, and the report and the plots in bench/results. A
// quotation without results is left unchanged, and causes an error.
func publish(root string) (failed error) {
	dir := filepath.Join(root, "bench", "results")
	r, err := loadResults(dir)
	if err != nil {
		return err
	}
	for _, run := range r.Runs {
		if run.Failure != "" {
			return fmt.Errorf("the part %s failed (%s); measure it again", run.Part, run.Failure)
		}
	}

	pages, err := readPages(root)
	if err != nil {
		return err
	}
	for _, p := range pages {
		text, err := p.quote(r)
		if text != p.text {
			err = errors.Join(err, os.WriteFile(filepath.Join(root, p.path), []byte(text), 0o644))
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", p.path, err))
		}
	}

	return errors.Join(failed, saveReport(dir, publishedReport(r, pages), allPlots(r)))
}
