package diskspace

import (
	"sync"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// shares is the registry of this process's nodes. It maps each open [Share] to the disk space that
// its node needs, which the other nodes on the same file system add to their own reports.
var shares = struct {
	sync.Mutex
	reports map[*Share]Report
}{reports: map[*Share]Report{}}

// Share is one node's use of a file system. The nodes of a process that use the same file system
// add up their reserves; otherwise each would count the same free bytes as its own. It is safe for
// concurrent use.
type Share struct {
	device uint64 // identifies the file system
	known  bool   // whether device could be determined
}

// NewShare returns the share of a node whose data is in dir. The caller must close it.
func NewShare(dir string) *Share {
	s := new(Share)
	s.device, s.known = datadir.Device(dir)
	if s.known {
		shares.Lock()
		defer shares.Unlock()
		shares.reports[s] = Report{}
	}
	return s
}

// Total stores the node's own report. It returns the report with the needs of the other nodes on
// the same file system added. A report without a reserve is returned unchanged. A node's floor is
// the free space that its next writes need.
//
// floorWhenFull is the node's floor on a nearly full disk, and is what the node adds to the floors
// of the others. Its current floor would be too much: a log segment takes up to a sixteenth of the
// free space, so the floors of sixteen nodes could exceed any free space, and block all deletions.
func (s *Share) Total(own Report, floorWhenFull int64) Report {
	shares.Lock()
	defer shares.Unlock()
	if _, open := shares.reports[s]; !open || own.Reserve == 0 {
		return own
	}
	shares.reports[s] = Report{Reserve: own.Reserve, Floor: floorWhenFull, Compaction: own.Compaction}
	for other, r := range shares.reports {
		if other != s && other.device == s.device {
			own.Reserve += r.Reserve
			own.Floor += r.Floor
			own.Compaction += r.Compaction
			own.Others++
		}
	}
	return own
}

// Close removes the node's reserve from the totals of the others.
func (s *Share) Close() {
	shares.Lock()
	defer shares.Unlock()
	delete(shares.reports, s)
}
