package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skiffdb/skiff/test/process"
)

// maxMemory is the memory limit of a node's process with little data, in bytes. It does not apply
// under the race detector, which multiplies the usage.
const maxMemory = 300 << 20

// maxFiles is the limit of open file descriptors of an idle node. The node needs about 15 for
// itself, one for each connection, and a varying number for the tables of the state store.
const maxFiles = 60

// CheckResources fails the test if a node uses too much memory or too many file descriptors, or has
// unknown files in its data directory. The cluster must have settled and be idle.
func (c *Cluster) CheckResources() {
	c.t.Helper()
	for _, i := range c.Members() {
		n := c.node(i)
		p := n.current()
		if p == nil {
			c.t.Errorf("node %d does not run", i)
			continue
		}

		memory, err := p.Memory()
		c.must(err, "memory of node %d", i)
		if memory > maxMemory && !process.Race {
			c.t.Errorf("node %d uses %d MB of memory, and may use %d", i, memory>>20, maxMemory>>20)
		}

		c.Eventually(fmt.Sprintf("node %d has no excess files or descriptors", i), func(context.Context) error {
			open, err := p.Files()
			if err == nil && open > maxFiles {
				err = fmt.Errorf("%d file descriptors are open, the limit is %d", open, maxFiles)
			}
			return errors.Join(err, checkNoStrayFiles(n.disk.Path()))
		})
	}
}

// known matches the files of a data directory.
var known = regexp.MustCompile(`^(LOCK|skiff\.json|raft/(log|stable)\.db|raft/wal/(wal-meta\.db|[0-9a-f-]+\.wal)|` +
	`state/CURRENT|state/state-[0-9a-f]+/(CURRENT(\.bak)?|LOCK|LOG(\.old)?|MANIFEST-\d+|\d+\.(log|ldb)))$`)

// checkNoStrayFiles returns an error if dir contains unknown files, or more than one state store.
func checkNoStrayFiles(dir string) error {
	states := map[string]bool{}
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil // deleted concurrently
		case err != nil:
			return err
		case entry.IsDir():
			return nil
		}

		name, err := filepath.Rel(dir, path)
		if err != nil || !known.MatchString(name) {
			return fmt.Errorf("unexpected file %s", name)
		}

		if state, inState := strings.CutPrefix(filepath.Dir(name), "state/"); inState {
			states[state] = true
		}
		if len(states) > 1 {
			return fmt.Errorf("there are %d states", len(states))
		}
		return nil
	})
}

// Files returns the number of open file descriptors of each member.
func (c *Cluster) Files() (files []int) {
	c.t.Helper()
	for _, i := range c.Members() {
		p := c.node(i).current()
		if p == nil {
			c.t.Fatalf("node %d does not run", i)
		}
		open, err := p.Files()
		c.must(err, "files of node %d", i)
		files = append(files, open)
	}
	return files
}
