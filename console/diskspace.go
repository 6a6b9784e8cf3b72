package console

import "fmt"

// littleSpace is the free space, in bytes, below which a member without a reserve gets a warning.
const littleSpace = 256 << 20

const freeSpace = `Enlarge the disks, or delete keys and run "skiff compact". To find the largest prefixes:`

// knowsDisk reports whether a running member has measured DiskFree. A value of 0 then means full,
// not unknown.
func (m *member) knowsDisk() bool { return m.Stats.DiskFree > 0 || m.Stats.DiskReserve > 0 }

func (m *member) diskFull() bool { return m.runs() && m.Stats.DiskFree < m.Stats.DiskReserve }

func (m *member) diskLow() bool {
	if !m.runs() || !m.knowsDisk() {
		return false
	}
	if m.Stats.DiskReserve == 0 {
		return m.Stats.DiskFree < littleSpace
	}
	return m.Stats.DiskFree < 2*m.Stats.DiskReserve
}

// whileReadOnly applies if full disks block writes. It repeats the leader's rule: writes are
// accepted while a majority of the voters is reachable and has more free space than its reserve.
func (s *situation) whileReadOnly() diagnosis {
	full := s.filter(func(m *member) bool { return m.Voter && m.diskFull() })
	if len(full) == 0 || len(full) <= s.spare() {
		return diagnosis{}
	}
	todo := "Reads and deletions still work, and writes resume when there is space. "
	if lost := s.lostVoters(); len(lost) > 0 {
		todo += "Restart " + list(shorts(lost), "and") + ". "
	}
	return diagnosis{signBad, fmt.Sprintf("Read-only: the disk is full on %s.", list(shorts(full), "and")), todo + freeSpace, "skiff sizes"}
}

func (s *situation) withLowDisk() diagnosis {
	low := s.filter((*member).diskLow)
	if len(low) == 0 {
		return diagnosis{}
	}
	return diagnosis{signWarn, fmt.Sprintf("Low disk space on %s.", list(shorts(low), "and")),
		"Writes are refused when no majority of the voters has more free space than its reserve. " + freeSpace, "skiff sizes"}
}
