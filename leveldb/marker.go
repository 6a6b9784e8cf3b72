package leveldb

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// marker replaces the directory of a replicated database. goleveldb can neither open nor recover
// it. So a program that is started without its cluster configuration fails, instead of using stale
// data or creating an empty database.
//
// A marker is a directory, because many programs call os.MkdirAll before OpenFile. It contains
// markerFile and blockers. That file by itself, at the path, is a valid marker too.
type marker struct {
	Group     string `json:"group"`
	Address   string `json:"address"` // of this machine's member; a multiaddr, or HOST:PORT
	ClusterID string `json:"cluster_id"`
	Before    string `json:"before,omitempty"` // where the local goleveldb was moved to
}

// markerFile is the name of the file with the marker's text.
const markerFile = "MOVED-TO-SKIFF"

// blockers are empty directories where goleveldb needs files. LOCK stops it from writing and
// recovering, and CURRENT from opening read-only.
var blockers = []string{"LOCK", "CURRENT"}

// maxMarkerSize is an upper bound for the size of a marker file, in bytes.
const maxMarkerSize = 64 << 10

// text returns the content of the marker file: an explanation for people, and the marker as JSON in
// the last line.
func (m marker) text() []byte {
	line, _ := json.Marshal(m) // cannot fail: only strings
	text := "The database at this path is in a Skiff cluster, as group " + m.Group + ". " +
		"To read it: skiff scan --node " + shell.Quote(m.Address) + "\n"
	if m.Before != "" {
		text += "Its files from before that are in " + m.Before + ". The program does not use them.\n"
	}
	return append([]byte(text), append(line, '\n')...)
}

// readMarker reads the marker at path, in either form. It returns nil if there is none.
func readMarker(path string) (*marker, error) {
	if isDir(path) {
		path = filepath.Join(path, markerFile)
	}

	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if info.Size() > maxMarkerSize {
		return nil, notAMarker(path)
	}

	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	text := strings.TrimSpace(string(data)) // an editor may have added whitespace
	line := text[strings.LastIndexByte(text, '\n')+1:]
	var m marker
	if json.Unmarshal([]byte(line), &m) != nil || m.ClusterID == "" {
		return nil, notAMarker(path)
	}
	return &m, nil
}

func notAMarker(path string) error {
	return fmt.Errorf("%s is a file, and neither a database nor the marker file of a replicated database", path)
}

// isMarker reports whether a valid marker is at path.
func isMarker(path string) bool {
	m, _ := readMarker(path)
	return m != nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// databaseFile matches the names of goleveldb's files, and the file of "skiff mirror promote".
var databaseFile = regexp.MustCompile(
	`^(CURRENT(\.\w+)?|MANIFEST-\d+|LOCK|LOG(\.old)?|\d+\.(log|ldb|sst|tmp)|skiff-promoted)$`)

// hasDatabase reports whether a directory contains a goleveldb. Any other file in it is an error,
// because the migration moves the whole directory.
func hasDatabase(dir string) (found bool, err error) {
	switch info, err := os.Stat(dir); {
	case errors.Is(err, fs.ErrNotExist), err == nil && (!info.IsDir() || isMarker(dir)):
		return false, nil
	case err != nil: // a database may be there
		return false, err
	}

	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() == ".DS_Store" || strings.HasPrefix(e.Name(), "._") { // macOS's metadata about the other files
			continue
		}
		if !databaseFile.MatchString(e.Name()) || e.IsDir() {
			return false, fmt.Errorf("%s has %s, which is not goleveldb's: to move into a cluster, a database needs a directory of its own",
				dir, e.Name())
		}
		found = found || !strings.HasPrefix(e.Name(), "LO") // LOCK and LOG files alone are not a database
	}
	return found, err
}

// checkReplaceable returns an error if putMarker could not create a marker at path.
func checkReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return fmt.Errorf("%s is a symbolic link, so it cannot be replaced by a marker: open the link's target", path)
	}

	parent := filepath.Dir(path)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	if err == nil && isMount(path, parent) {
		return fmt.Errorf("%s is a mount point, so it cannot be replaced by a marker: open a directory below it", path)
	}

	probe, err := os.CreateTemp(parent, ".skiff-*")
	if err != nil {
		return fmt.Errorf("%w; the database must be replaced by a marker: give this program write permission for %s",
			err, parent)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// putMarker creates a marker at path, unless one exists. It moves an existing directory aside. To
// do so, it writes the marker under the directory's new name, and then swaps the two.
func putMarker(path string, m marker) error {
	if old, err := readMarker(path); err != nil || old != nil {
		return err
	}

	_ = os.Remove(path) // succeeds only for an empty directory
	markerPath := path
	if isDir(path) {
		markerPath = freeName(path + ".before-skiff")
		m.Before = markerPath
		removeMarker(markerPath) // left by an interrupted attempt
	}

	err := writeMarker(markerPath, m)
	if err == nil && markerPath != path {
		err = exchange(markerPath, path)
	}
	return errors.Join(err, datadir.SyncDir(filepath.Dir(path)))
}

// writeMarker atomically creates a marker at path, which must not exist.
func writeMarker(path string, m marker) error {
	temp := filepath.Join(filepath.Dir(path), ".skiff-"+rand.Text())
	defer removeMarker(temp)
	for _, name := range blockers {
		if err := os.MkdirAll(filepath.Join(temp, name), 0o755); err != nil {
			return err
		}
	}

	if err := datadir.WriteFileAtomic(filepath.Join(temp, markerFile), m.text()); err != nil { // also syncs temp
		return err
	}
	return os.Rename(temp, path)
}

// removeMarker removes the marker at path, if there is one. It is not recursive, so any other files
// in the directory stay.
func removeMarker(path string) {
	for _, name := range blockers {
		_ = os.Remove(filepath.Join(path, name))
	}
	_ = os.Remove(filepath.Join(path, markerFile))
	_ = os.Remove(path)
}

// freeName returns name, with a numeric suffix if it is in use. A marker left by an
// interrupted attempt does not count as a use.
func freeName(name string) string {
	candidate := name
	for i := 2; ; i++ {
		if _, err := os.Lstat(candidate); err != nil {
			return candidate
		}
		if isMarker(candidate) {
			return candidate
		}
		candidate = fmt.Sprint(name, "-", i)
	}
}

// exchangeByRenaming swaps a marker and a directory with three renames. If the process dies in
// between, the database's path can be missing until the program restarts with its cluster
// configuration.
func exchangeByRenaming(markerPath, dir string) error {
	tempPath := markerPath + ".dir"
	if err := os.Rename(dir, tempPath); err != nil {
		return err
	}
	if err := os.Rename(markerPath, dir); err != nil {
		return errors.Join(err, os.Rename(tempPath, dir))
	}
	return os.Rename(tempPath, markerPath)
}
