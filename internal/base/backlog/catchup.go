package backlog

import "time"

// Late is the replication lag from which the missing changes count as a backlog.
const Late = 10 * time.Second

// CatchUp decides which replicated changes belong to a backlog, and can be written at background
// priority. A backlog consists of all changes up to a cutoff time:
//   - Initially, the cutoff is the start of replication.
//   - When a replica that was up to date sees a change that is at least [Late] old, as after an
//     outage, the cutoff moves to the current time.
//
// The cutoff does not move again until the replica has been up to date, however long the backlog
// takes. So a slow replica does not stay at background priority and fall behind forever, and does
// not flap between the two priorities.
//
// If the clock that timestamps the changes is wrong, a backlog is shorter or longer than intended.
type CatchUp struct {
	cutoff      time.Time // cutoff time of the backlog
	wasUpToDate bool      // the replica has been up to date since the cutoff was set
}

// NewCatchUp returns the CatchUp for a replication that starts now.
func NewCatchUp() *CatchUp { return &CatchUp{cutoff: time.Now(), wasUpToDate: true} }

// Includes reports whether a change that was written at the given time belongs to a backlog. It
// must be called for every change, in order, just before the replica applies the change.
func (c *CatchUp) Includes(written time.Time) bool {
	switch now := time.Now(); {
	case now.Sub(written) < Late:
		c.wasUpToDate = true
	case c.wasUpToDate:
		c.cutoff = now
		c.wasUpToDate = false
	}
	return !written.After(c.cutoff)
}
