package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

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
	if actual != lexical && !isAbsentOrEmpty(lexical) && !isSameFile(actual, lexical) {
		return "", fmt.Errorf("%w: %s means %s, but $PWD has a symbolic link, so the data may be in %s, which is not empty; "+
			"give the absolute path of the one that has your data", errs.ErrMismatch, path, actual, lexical)
	}
	return actual, err
}

// Meanings returns the absolute path that the operating system means, and that of filepath.Abs. They
// are equal if the leading ".." lead to the same directory.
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
	actual = filepath.Clean(textfile.Absolute(path))
	if isSameFile(parents, lexicalParents) || !filepath.IsAbs(actual) {
		return lexical, lexical, nil
	}
	return actual, lexical, nil
}

// isAbsentOrEmpty returns false in doubt, as for a link to a disk that is not mounted.
func isAbsentOrEmpty(path string) bool {
	entries, err := os.ReadDir(path)
	return err == nil && len(entries) == 0 || isAbsent(path)
}

// isAbsent reports whether nothing is at an absolute path, and no dangling link is on the way there.
func isAbsent(path string) bool {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return false
	}

	parent := filepath.Dir(path)
	_, err := os.Stat(parent)
	return err == nil || parent != path && isAbsent(parent)
}

func isSameFile(a, b string) bool {
	infoA, _ := os.Stat(a) // after an error, SameFile is false
	infoB, _ := os.Stat(b)
	return os.SameFile(infoA, infoB)
}
