package main

import (
	"errors"
	"fmt"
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

// plotLink matches the report's link to a plot. Only pages in docs/ quote such sections.
var plotLink = regexp.MustCompile(`\]\(([\w-]+\.svg)\)`)

// quotingPages returns the pages of the repository at root that may quote the report.
func quotingPages(root string) []string {
	pages, _ := filepath.Glob(filepath.Join(root, "docs", "*.md")) // the pattern is valid
	return append(pages, filepath.Join(root, "README.md"))
}

// quote returns page with each quotation replaced by the current text of its section. An empty
// quotation stays empty until its part has been measured.
func quote(page string, r results) (_ string, err error) {
	page = quotation.ReplaceAllStringFunc(page, func(old string) string {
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
		text = plotLink.ReplaceAllString(text, "](../bench/results/$1)")
		return fmt.Sprintf("<!-- bench:%s -->\n\n%s\n<!-- /bench -->", name, text)
	})
	return page, err
}

// publish updates the report in bench/results, and the quotations in the pages. A quotation without
// results is left unchanged, and causes an error.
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
	for _, path := range quotingPages(root) {
		old, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		page, err := quote(string(old), r)
		if page != string(old) {
			err = errors.Join(err, os.WriteFile(path, []byte(page), 0o644))
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", path, err))
		}
	}
	return errors.Join(failed, writeReport(dir))
}
