package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// A shell that enters app/current, a link to app/releases/1, puts the link into $PWD. To the
// operating system and to goleveldb, "../data" then means app/releases/data. But filepath.Abs
// shortens $PWD as text, and returns app/data. Data may have been stored there, so that
// path wins if it exists.

// Abs returns the absolute path of a directory with Skiff's data. It is like filepath.Abs, but a
// leading ".." means what it means to the operating system, unless the directory is [Misplaced].
func Abs(path string) (string, error) {
	actual, lexical, err := Meanings(path)
	if actual != lexical && exists(lexical) {
		return lexical, err
	}
	return actual, err
}

// Locate returns path itself, or the absolute path of its data if that is [Misplaced].
func Locate(path string) string {
	if actual, lexical, _ := Meanings(path); actual != lexical && exists(lexical) {
		return lexical
	}
	return path
}

// Misplaced returns a warning if [Abs] chooses another directory than the operating system would.
func Misplaced(path string) error {
	actual, lexical, _ := Meanings(path)
	if actual == lexical || !exists(lexical) {
		return nil
	}
	return fmt.Errorf("%s means %s, but Skiff uses %s, where it was stored because $PWD has a symbolic link; "+
		"a start without that $PWD will not find it: give the absolute path of the one that has your data", path, actual, lexical)
}

// Meanings returns the absolute path that the operating system means, and that of filepath.Abs. They
// are equal if they name the same place.
func Meanings(path string) (actual, lexical string, err error) {
	lexical, err = filepath.Abs(path) //nolint:forbidigo // the old meaning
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

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
