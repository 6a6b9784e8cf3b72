package golden

import (
	"os"
	"path/filepath"
)

// root is the module's root directory. It is determined at startup, before a test can change the
// working directory.
var root = moduleRoot()

// Path returns the absolute path of a file, given with slashes relative to the module's root. Tests
// that use it keep working when their package moves.
func Path(file string) string { return filepath.Join(root, filepath.FromSlash(file)) }

// moduleRoot returns the nearest enclosing directory with a go.mod, or "." if it finds no such
// directory.
func moduleRoot() string {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	return "."
}
