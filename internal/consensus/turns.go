package consensus

import (
	"crypto/sha256"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// raft checks a follower's timeout only at random intervals of one to two HeartbeatTimeouts
// (raft.go, runFollower). The randomness avoids most split votes, but delays each failover. So the
// voters campaign when the timeout expires, and take turns in a fixed order; see turnKey.
//
// Two candidates split the vote if they start within half a round trip of each other, which between
// regions is longer than a turn. But each then receives the other's pre-vote request before the
// reply to its own, and the later one in the order yields; see [tieBreaker].
//
// Safety depends on neither: raft's own timer could fire at the same moment, and to yield is like
// losing a reply. That timer remains as the fallback.

// The length of a turn, as a fraction of HeartbeatTimeout: by default 62 ms after a timeout, and 10 ms
// after a crash, which all voters notice at about the same time.
const (
	turnsPerTimeout      = 8
	crashTurnsPerTimeout = 50
)

// campaignOnTime starts an election when the leader is silent, and this voter's turn has come.
func (r *Raft) campaignOnTime() {
	for wait := r.config.HeartbeatTimeout; r.pause(r.ctx, wait) == nil; {
		wait = r.config.HeartbeatTimeout
		leader, _ := r.Transport.LatestLeader()
		earlier, isVoter := r.votersBefore(leader)
		turn := r.silenceBeforeTurn(earlier)
		silence := min(time.Since(r.LastContact()), time.Since(r.Transport.HeardLeader()))
		switch {
		case !isVoter || leader == "" || r.Leader() != leader: // there is no leader to replace
		case silence < turn:
			wait = turn - silence
		default:
			_ = r.CampaignNow() // raft checks the timeout again; after an error, its timer remains
		}
	}
}

// silenceBeforeTurn returns how long the leader must be silent before a voter campaigns. earlier is
// the number of voters whose turns come first.
func (r *Raft) silenceBeforeTurn(earlier int) time.Duration {
	timeout := r.config.HeartbeatTimeout
	margin := timeout / 50 // the leader's last request may have reached other voters later
	return timeout + margin + time.Duration(earlier)*timeout/turnsPerTimeout
}

// votersBefore returns how many voters other than leader have an earlier turn than this member.
func (r *Raft) votersBefore(leader string) (earlier int, isVoter bool) {
	for _, voter := range Addresses(Voters(r.Servers())) {
		isVoter = isVoter || voter == r.config.Self
		if hasEarlierTurn(voter, r.config.Self) && voter != leader {
			earlier++
		}
	}
	return earlier, isVoter
}

// hasEarlierTurn reports whether the voter at address a campaigns before the one at b.
func hasEarlierTurn(a, b string) bool { return turnKey(a) < turnKey(b) }

// turnKey returns the key by which voters are ordered: the address. All members must agree on it. An
// address with a group is hashed, so that the order differs from group to group. Otherwise one
// machine would take over all groups of a failed one.
func turnKey(address string) string {
	if !strings.Contains(address, "/http-path/") { // the multiaddr component that names a group
		return address
	}
	hash := sha256.Sum256([]byte(address))
	return string(hash[:])
}

// tieBreaker makes a member discard the pre-votes that it receives, for timeout after it has granted
// its own to a candidate with an earlier turn. It yields only once per lost leader, so a candidate
// that cannot win does not block the others. It is safe for concurrent use.
type tieBreaker struct {
	timeout time.Duration

	mu        sync.Mutex
	yieldedAt time.Time
	usedAt    time.Time // the latest yield that was not to a poll

	// These concern candidates with an earlier turn; see hasRival.
	polls   map[string]time.Time // the latest of each candidate, if it is recent
	rivalAt time.Time            // the latest pre-vote request that followed a poll
}

// requested records a poll or a pre-vote request of a candidate with an earlier turn, whatever the
// reply. A pre-vote request alone means nothing: a voter that is cut off from its leader keeps sending
// them, and cannot win.
func (b *tieBreaker) requested(candidate string, isPoll bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.polls == nil {
		b.polls = map[string]time.Time{}
	}
	maps.DeleteFunc(b.polls, func(_ string, at time.Time) bool { return time.Since(at) >= b.timeout })
	if isPoll {
		b.polls[candidate] = time.Now()
	} else if _, hasPolled := b.polls[candidate]; hasPolled {
		b.rivalAt = time.Now()
	}
}

// hasRival reports whether a candidate with an earlier turn has won a poll since heardLeader. With five
// voters, it does not need a member that refuses it for a shorter log. That member's turn comes while
// the candidate still syncs its own vote, so an early campaign would split the vote.
func (b *tieBreaker) hasRival(heardLeader time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rivalAt.After(heardLeader)
}

// granted records a pre-vote for a candidate with an earlier turn. heardLeader is when the latest
// request of a leader arrived.
//
// An attempt to replace a crashed leader early must leave the one yield to the usual failover. So
// neither a pre-vote before the timeout uses it up, nor a poll, which between regions arrives later.
func (b *tieBreaker) granted(heardLeader time.Time, isPoll bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if heardLeader.IsZero() || !b.usedAt.Before(heardLeader.Add(b.timeout)) {
		return
	}
	b.yieldedAt = time.Now()
	if !isPoll {
		b.usedAt = b.yieldedAt
	}
}

// yields reports whether the member must discard pre-votes. A leader's request ends that, because
// the next crash may come within the timeout.
func (b *tieBreaker) yields(heardLeader time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !heardLeader.After(b.yieldedAt) && time.Since(b.yieldedAt) < sched.Extend(b.timeout)
}

func (t *Transport) yields() bool { return t.ties.yields(t.HeardLeader()) }

// yieldIfGranted wraps the pre-vote request of a candidate with an earlier turn, so that the
// tieBreaker learns of it and of raft's reply. It returns other requests unchanged.
func (t *Transport) yieldIfGranted(rpc raft.RPC, isPoll bool) raft.RPC {
	request, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || !hasEarlierTurn(string(request.Addr), t.config.Self) {
		return rpc
	}
	t.ties.requested(string(request.Addr), isPoll)
	return t.onReply(rpc, func(reply raft.RPCResponse) {
		if r, ok := reply.Response.(*raft.RequestPreVoteResponse); ok && r.Granted {
			t.ties.granted(t.HeardLeader(), isPoll)
		}
	})
}
