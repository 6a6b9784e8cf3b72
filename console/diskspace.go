package console

import (
	"fmt"

	"github.com/skiffdb/skiff"
)

// lowSpaceThreshold is the free space, in bytes, below which a member without a reserve gets a
// warning. The reserve is the free space below which a member's disk counts as full.
const lowSpaceThreshold = 256 << 20

// freeSpaceAdvice precedes the command "skiff sizes" in a diagnosis.
const freeSpaceAdvice = `Enlarge the disks, or delete keys and run "skiff compact". To find the largest prefixes:`

// knowsDisk reports whether a running member has measured DiskFree. A value of 0 then means full,
// not unknown.
func (m *member) knowsDisk() bool { return m.Stats.DiskFree > 0 || m.Stats.DiskReserve > 0 }

// diskExhausted reports whether a running member certainly has no space even for deletions. The
// exact limit is not in its stats, but is at least 256 KiB, or half of a smaller reserve.
func (m *member) diskExhausted() bool {
	return m.isRunning() && m.Stats.DiskFree < min(256<<10, m.Stats.DiskReserve/2)
}

// diskLow reports whether a running member has less free space than twice its reserve, or than
// lowSpaceThreshold if it has no reserve.
func (m *member) diskLow() bool {
	if !m.isRunning() || !m.knowsDisk() {
		return false
	}
	if m.Stats.DiskReserve == 0 {
		return m.Stats.DiskFree < lowSpaceThreshold
	}
	return m.Stats.DiskFree < 2*m.Stats.DiskReserve
}

// diagnoseReadOnly applies if full disks block writes.
func (s *situation) diagnoseReadOnly() diagnosis {
	if s.verdict.Writes != skiff.WritesReadOnly {
		return diagnosis{}
	}

	full := s.filter(func(m *member) bool { return m.Voter && m.has(skiff.ProblemDiskFull) })
	head := fmt.Sprintf("Read-only: the disk is full on %s.", joinNames(shortNames(full), "and"))
	start := "" // not "restart": a voter may be unreachable only from here
	if lost := s.lostVoters(); len(lost) > 0 {
		start = "Start " + joinNames(shortNames(lost), "and") + ", if not running. "
	}

	if exhausted := s.filter(func(m *member) bool {
		return m.Voter && m.diskExhausted()
	}); len(exhausted) > s.spareVoters() {
		return diagnosis{signBad, head, "Reads still work, but there is no space even for deletions. " + start +
			"Free other space on the disks, or enlarge them.", noCommand}
	}
	return diagnosis{signBad, head,
		"Reads and deletions still work, and writes resume when there is space. " + start + freeSpaceAdvice,
		"skiff sizes"}
}

// diagnoseLowDisk applies if any running member is low on disk space.
func (s *situation) diagnoseLowDisk() diagnosis {
	low := s.filter((*member).diskLow)
	if len(low) == 0 {
		return diagnosis{}
	}
	return diagnosis{signWarn, fmt.Sprintf("Low disk space on %s.", joinNames(shortNames(low), "and")),
		"Writes are refused when no majority of the voters has more free space than its reserve. " + freeSpaceAdvice,
		"skiff sizes"}
}
