package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/textfile"
)

// A shell that enters app/current, a link to app/releases/1, puts the link into $PWD. To the
// operating system and to goleveldb, "../data" then means app/releases/data. But filepath.Abs
// shortens $PWD as text, and returns app/data. A directory may have been stored there.

// Abs returns the absolute path of a directory with Skiff's data. It is like filepath.Abs, but a
// leading ".." means what it means to the operating system. If the place that filepath.Abs means is
// another one, and not empty, either may have the data. The error is then [errs.ErrMismatch].
func Abs(path string) (string, error) {
	actual, lexical, err := Meanings(path)
	if actual != lexical && !isAbsentOrEmpty(lexical) {
		return "", fmt.Errorf("%w: %s means %s, but $PWD has a symbolic link, so the data may be in %s, which is not empty; "+
			"give the absolute path of the one that has your data", errs.ErrMismatch, path, actual, lexical)
	}
	return actual, err
}

// Meanings returns the absolute path that the operating system means, and that of filepath.Abs. They
// are equal if they name the same place.
func Meanings(path string) (actual, lexical string, err error) {
	lexical, err = filepath.Abs(path) //nolint:forbidigo // the other meaning
	parents := ""
	for strings.HasPrefix(filepath.ToSlash(filepath.Clean(path))+"/", parents+"../") {
		parents += "../"
	}
	if err != nil || parents == "" {
		return lexical, lexical, err
	}
	lexicalParents, _ := filepath.Abs(parents) //nolint:forbidigo // it has just worked for path
	a, _ := os.Stat(parents)                   // after an error, SameFile is false
	b, _ := os.Stat(lexicalParents)
	if actual = filepath.Clean(textfile.Absolute(path)); os.SameFile(a, b) || !filepath.IsAbs(actual) {
		return lexical, lexical, nil
	}
	return actual, lexical, nil
}

func isAbsentOrEmpty(path string) bool {
	if _, err := os.Stat(path); err != nil {
		return true
	}
	entries, err := os.ReadDir(path)
	return err == nil && len(entries) == 0
}
