package skiff

import (
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// watchDirectory stops the node when its data directory is gone. The node would otherwise keep
// acknowledging writes that its next start cannot find.
func (n *Node) watchDirectory() {
	dir, isDirectory := n.volume.(disk.Dir)
	if !isDirectory {
		return
	}
	for range syncutil.Every(n.life.Context, time.Second) {
		if err := dir.CheckPresent(); err != nil {
			n.life.Fail(err)
			return
		}
	}
}
