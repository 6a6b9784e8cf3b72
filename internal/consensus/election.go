package consensus

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// raft's election timeout is fixed, and runs while votes are written to disk. A vote takes three
// synced writes (term, vote term, candidate), first at the candidate and then at each voter. On
// slow disks every election would therefore time out before its votes arrive.
//
// So the election timeout backs off, like a retransmission timeout. It is a multiple of the
// candidate's own write latency, and of the time that a majority took to answer its last election,
// even if that one had timed out. Pre-votes need no disk and keep the configured timeout, as do
// heartbeats and the lease.
//
// A pre-vote must not succeed while slow votes are still being written, or its higher term deposes
// the winner. So a member that has written term or vote takes no part in pre-votes for a multiple
// of the time that those writes took. On healthy disks none of this has an effect.

const (
	// writeMargin is the election timeout as a multiple of the local write latency. An election
	// takes up to six writes of term or vote, each with two fsyncs where the log needs one.
	writeMargin = 16
	// replyMargin is the election timeout as a multiple of the time that a majority took to reply.
	replyMargin = 4
	// quietMargin is the time without pre-votes as a multiple of one write of term or vote. The
	// last voter finishes three such writes after the candidate.
	quietMargin = 4
	// maxElectionTimeout bounds the backoff.
	maxElectionTimeout = 2 * time.Minute
)

// candidate is the part of a member that an [electionTimer] uses. The methods must not block.
type candidate interface {
	voters() int
	writeLatency() time.Duration
	// setElectionTimeout restarts the timer of a running election, if the timeout has changed.
	setElectionTimeout(time.Duration)
}

func (r *Raft) voters() int                 { return len(Voters(r.Servers())) }
func (r *Raft) writeLatency() time.Duration { return r.stores.Log.WriteLatency() }

// noopCandidate is a no-op candidate for a [Transport] without a [Raft].
type noopCandidate struct{}

func (noopCandidate) voters() int                      { return 0 }
func (noopCandidate) writeLatency() time.Duration      { return 0 }
func (noopCandidate) setElectionTimeout(time.Duration) {}

// electionTimer decides the timeout of this member's elections. It is safe for concurrent use.
type electionTimer struct {
	configured time.Duration
	member     candidate

	mu              sync.Mutex
	majorityLatency time.Duration // how long a majority took to reply, in the last election in which it did
	current         *election
	lastWriteTook   time.Duration // duration of the last write of term or vote
	quietUntil      time.Time     // no pre-votes until this time
}

// election is one attempt to be elected: an optional pre-vote round, then the votes of one term.
// The fields are guarded by electionTimer.mu. The counts do not include the candidate.
type election struct {
	preVote *raft.RequestPreVoteRequest // shared by all requests of the round; nil after a transfer
	term    uint64
	began   time.Time // when the pre-votes reached a majority; zero before

	preVotes int // granted pre-votes
	answers  int // replies to vote requests, whether granted or not
	lost     int // vote requests that have failed or were refused
}

// electionOfPreVote returns the election to which a pre-vote request belongs. The first request of
// a round starts a new election, with the configured timeout.
func (t *electionTimer) electionOfPreVote(r *raft.RequestPreVoteRequest) *election {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || t.current.preVote != r {
		t.current = &election{preVote: r, term: r.Term}
		t.member.setElectionTimeout(t.configured)
	}
	return t.current
}

// preVoteGranted counts a granted pre-vote, and must be called before raft receives it. With a
// majority, raft's main goroutine starts its disk writes, and would then find the old timer
// expired. So at that point preVoteGranted adapts the election timeout to slow disks, and reports
// whether it extended the timeout.
func (t *electionTimer) preVoteGranted(e *election) (extended bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.preVotes++
	neededFromOthers := t.member.voters() / 2 // with the candidate itself, a majority
	if e != t.current || e.preVotes < neededFromOthers {
		return false
	}
	if e.began.IsZero() {
		e.began = time.Now()
	}
	return t.backOff() > t.configured
}

// electionOfTerm returns the election to which the vote requests of a term belong. It starts a new
// election if no successful pre-vote round preceded them.
func (t *electionTimer) electionOfTerm(term uint64) *election {
	t.mu.Lock()
	defer t.mu.Unlock()
	wonPreVote := t.current != nil && t.current.term == term && !t.current.began.IsZero()
	if !wonPreVote { // a leadership transfer skips the pre-vote round
		t.current = &election{term: term, began: time.Now()}
		t.backOff()
	}
	return t.current
}

// voteEnded records the outcome of a vote request: a reply, whether granted or not, or a failure.
// Once a majority has replied, it adapts the election timeout to the time that this took. Once the
// election cannot be won, it restores the configured timeout, so that a split vote is repeated soon.
// The quiet period protects a slow winner from that repetition; see mayPreVote.
func (t *electionTimer) voteEnded(e *election, answered, granted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	voters := t.member.voters()
	if answered {
		e.answers++
	}
	if !granted {
		e.lost++
	}
	majorityReplied := answered && e.answers == voters/2 // with the candidate itself, a majority
	if majorityReplied {
		t.majorityLatency = time.Since(e.began)
	}
	inNextPreVote := t.current.began.IsZero() // pre-votes keep the configured timeout
	switch canWin := voters-t.current.lost > voters/2; {
	case !canWin:
		t.member.setElectionTimeout(t.configured)
	case majorityReplied && !inNextPreVote:
		t.backOff()
	}
}

// backOff sets and returns the election timeout for the voting round: the configured timeout, or
// more if disks or voters were slow. A write of term or vote counts half, because it has two
// fsyncs. The caller holds mu.
func (t *electionTimer) backOff() time.Duration {
	forLogWrites := writeMargin * t.member.writeLatency()
	forVoteWrites := writeMargin / 2 * t.lastWriteTook
	forReplies := replyMargin * t.majorityLatency
	timeout := min(max(forLogWrites, forVoteWrites, forReplies), maxElectionTimeout)
	timeout = max(timeout, t.configured)
	t.member.setElectionTimeout(timeout)
	return timeout
}

// recordWrite records a write of term or vote that has just finished. After slow writes, it starts
// a quiet period, in which this member takes no part in pre-votes. That needs two slow writes in a
// row: a disk that hung once must not delay the next election.
func (t *electionTimer) recordWrite(start time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	took := time.Since(start)
	t.quietUntil = time.Time{}
	fasterOfLastTwo := min(took, t.lastWriteTook)
	if quiet := min(quietMargin*fasterOfLastTwo, maxElectionTimeout); quiet > t.configured {
		t.quietUntil = time.Now().Add(quiet)
	}
	t.lastWriteTook = took
}

var errQuiet = errors.New("an election on slow disks may still be running")

// mayPreVote returns an error while this member must neither request nor grant pre-votes. That is
// the case after slow writes of term or vote: an election may still be running, and a new one would
// depose its winner.
func (t *electionTimer) mayPreVote() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.quietUntil) {
		return errQuiet
	}
	return nil
}

// timedStableStore reports the duration of each write of term or vote to an [electionTimer].
type timedStableStore struct {
	raft.StableStore
	timer *electionTimer
}

// Set implements raft.StableStore.
func (s timedStableStore) Set(key, value []byte) error {
	defer s.timer.recordWrite(time.Now())
	return s.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (s timedStableStore) SetUint64(key []byte, value uint64) error {
	defer s.timer.recordWrite(time.Now())
	return s.StableStore.SetUint64(key, value)
}
