package offline

import (
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// checkEntries reads all log entries in order, and checks that their terms never decrease.
func (c *checker) checkEntries(path string) error {
	first, err := c.log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := c.log.LastIndex()
	if err != nil {
		return err
	}
	c.report.LogFirst, c.report.LogLast = first, last

	term := uint64(0)
	for i := first; i <= last && last > 0 && c.ctx.Err() == nil; i++ {
		var entry raft.Log
		err := c.log.GetLog(i, &entry)
		switch {
		case err != nil:
			c.addProblem(path, err)
			continue
		case entry.Term < term:
			c.addProblem(path,
				fmt.Errorf("entry %d has term %d, but follows an entry with term %d", i, entry.Term, term))
		}
		term = entry.Term
	}

	c.report.LogLastTerm = term
	c.report.Term = term // a lower bound, until checkTerm reads the stored term
	return nil
}

// checkTerm reads the stored term, and checks that it is not below the term of the log's last
// entry.
func (c *checker) checkTerm(dir string) error {
	lastLogTerm := c.report.Term
	term, err := raftlog.ReadTerm(c.ctx, dir, c.addProblem)
	if err != nil {
		return err
	}
	c.report.Term = term

	if term < lastLogTerm {
		return fmt.Errorf("the stored term is %d, but the log contains an entry of term %d", term, lastLogTerm)
	}
	return nil
}
