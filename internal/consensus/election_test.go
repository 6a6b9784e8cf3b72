package consensus

import (
	"testing"
	"time"
)

// candidateAfterHang is one of three voters. Its last log write has hung for ten seconds.
type candidateAfterHang struct{ timeout time.Duration }

func (*candidateAfterHang) voters() int                          { return 3 }
func (*candidateAfterHang) writeLatency() time.Duration          { return 10 * time.Second }
func (c *candidateAfterHang) setElectionTimeout(d time.Duration) { c.timeout = d }

// The election timeout stays backed off only while the election can still be won.
func TestElectionTimeoutAfterVotes(t *testing.T) {
	type outcome struct{ answered, granted bool }
	failed, refused, granted := outcome{}, outcome{answered: true}, outcome{answered: true, granted: true}
	const configured = time.Second
	for name, test := range map[string]struct {
		votes []outcome
		want  time.Duration
	}{
		"one voter is down":       {[]outcome{failed}, maxElectionTimeout},
		"one voter refuses":       {[]outcome{refused}, maxElectionTimeout},
		"won":                     {[]outcome{refused, granted}, maxElectionTimeout},
		"both voters are down":    {[]outcome{failed, failed}, configured},
		"split vote":              {[]outcome{failed, refused}, configured},
		"split vote, other order": {[]outcome{refused, failed}, configured},
	} {
		member := new(candidateAfterHang)
		timer := electionTimer{configured: configured, member: member}
		e := timer.electionOfTerm(2)
		for _, vote := range test.votes {
			timer.voteEnded(e, vote.answered, vote.granted)
		}
		if member.timeout != test.want {
			t.Errorf("%s: the timeout is %v, want %v", name, member.timeout, test.want)
		}
	}
}
