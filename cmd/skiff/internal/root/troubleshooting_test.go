package root_test

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const (
	repository      = "../../../.."
	troubleshooting = "docs/troubleshooting.md"
)

func readTroubleshooting(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(repository, troubleshooting))
	require.NoError(t, err)
	return string(page)
}

// TestTroubleshooting checks that each row of docs/troubleshooting.md links to a remedy, and that
// the texts in its first column occur in the source, with … for variable parts. TestLinks in
// internal/testing/repo checks that the links resolve.
func TestTroubleshooting(t *testing.T) {
	t.Parallel()
	literals := stringLiterals(t)
	_, byText, _ := strings.Cut(readTroubleshooting(t), "\n## By error text\n")
	quotes := 0

	for _, row := range tableRows(readTroubleshooting(t)) {
		if !strings.Contains(row, "](") {
			t.Errorf("no link to a cure: %s", row)
		}
	}

	for _, row := range tableRows(byText) {
		for _, quote := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(strings.Split(row, "|")[1], -1) {
			quotes++
			for part := range strings.SplitSeq(quote[1], "…") {
				if !strings.Contains(literals, strings.TrimSpace(part)) {
					t.Errorf("%s quotes %q, which is not in the source", troubleshooting, part)
				}
			}
		}
	}
	if quotes == 0 {
		t.Error("the page quotes no error")
	}
}

// tableRows returns the rows of all tables in a page, without their headers.
func tableRows(page string) []string {
	body := regexp.MustCompile(`(?m)^\|.*\n\|---.*\n`).ReplaceAllString(page, "")
	return regexp.MustCompile(`(?m)^\|.*$`).FindAllString(body, -1)
}

// stringLiterals returns the string literals of the product's source, one per line.
func stringLiterals(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	skipped := []string{".git", "bench", "examples", "test", "testing", "testdata", "skifftest", "clitest"}
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(skipped, d.Name()):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := os.ReadFile(path)
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
		for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
			if text, err := strconv.Unquote(literal); kind == token.STRING && err == nil {
				all.WriteString(text + "\n")
			}
		}
		return err
	})
	require.NoError(t, err)
	return all.String()
}
