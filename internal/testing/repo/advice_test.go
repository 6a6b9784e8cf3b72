package repo_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node cannot know whether its directory is the last copy of the data. Messages, help texts and
// docs must therefore advise moving a directory away, never deleting it.
func TestNoAdviceToDeleteADirectory(t *testing.T) {
	enterRepository(t)
	advice := regexp.MustCompile(`(?i)\b(delete|empty|wipe|erase) (the|its|their|this)( node's)?( data)? director(y|ies)`)
	skipped := []string{".git", "testdata", "test", "bench", "CHANGELOG.md"}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(skipped, d.Name()):
			return filepath.SkipDir
		case slices.Contains(skipped, path), strings.HasSuffix(path, "_test.go"),
			!slices.Contains([]string{".go", ".md", ".js", ".html", ".yaml"}, filepath.Ext(path)):
			return nil
		}
		content, err := os.ReadFile(path)
		for line := range strings.Lines(string(content)) {
			if strings.Contains(line, "director") && advice.MatchString(line) {
				t.Errorf("%s: %s", path, strings.TrimSpace(line))
			}
		}
		return err
	})
	require.NoError(t, err)
}
