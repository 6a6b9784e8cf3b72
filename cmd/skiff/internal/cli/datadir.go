package cli

import (
	"fmt"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// LocateDir returns where the data of a directory argument is. It warns if an earlier version has put
// it in another place than the argument means.
func LocateDir(e *Env, dir string) string {
	if warning := datadir.Misplaced(dir); warning != nil {
		fmt.Fprintln(e.Stderr, "warning:", warning)
	}
	return datadir.Locate(dir)
}
