package consensus

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A member queries each leader once. It neither follows nor elects a leader that lacks the member's
// last applied entry, until that leader has received the entry.
func TestMemberFollowsNoIncompleteLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newQuestioned(t)
		w.answer("incomplete", errors.New("lacks entry 7"))

		for term := uint64(2); term < 8; term += 2 {
			require.NoError(t, w.request("complete", term))
			for range 2 { // it asks again
				if err := w.request("incomplete", term+1); !errors.Is(err, errIncomplete) {
					t.Fatalf("a request of a leader that lacks entries: got %v, want %v", err, errIncomplete)
				}
				time.Sleep(w.timeout)
			}
			if w.vote("incomplete") == nil || w.vote("complete") != nil {
				t.Error("it votes for the wrong one")
			}
		}

		time.Sleep(time.Hour)
		if w.vote("incomplete") == nil {
			t.Error("it votes for one that still lacks entries")
		}

		w.answer("incomplete", nil)
		time.Sleep(w.timeout)
		_ = w.vote("incomplete") // it asks again
		require.NoError(t, w.vote("incomplete"))
		require.NoError(t, w.request("incomplete", 9))

		if w.asked["complete"] != 3 {
			t.Errorf("it has asked about the complete leader %d times, want 3, once per term", w.asked["complete"])
		}
	})
}

// A member follows an unresponsive leader after a timeout, and keeps querying it until it replies.
func TestLeaderAnswersLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newQuestioned(t)
		w.answer("late", ErrUnanswered)
		for range 3 {
			require.NoError(t, w.request("late", 2))
			time.Sleep(w.timeout)
		}
		w.answer("late", errors.New("lacks entry 7"))
		_ = w.request("late", 2)
		for range 3 {
			time.Sleep(w.timeout)
			if err := w.request("late", 2); !errors.Is(err, errIncomplete) {
				t.Errorf("a request of a leader that lacks entries: got %v, want %v", err, errIncomplete)
			}
			w.answer("late", ErrUnanswered) // a missing reply does not replace the previous reply
		}
	})
}

// A query keeps running after the leader's requests have stopped waiting for its reply.
func TestQueryOutlastsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newQuestioned(t)
		w.answer("slow", errors.New("lacks entry 7"))
		w.delay = 3 * w.timeout
		start := time.Now()
		require.NoError(t, w.request("slow", 2))
		if waited := time.Since(start); waited != w.timeout {
			t.Errorf("its request waited for %v, want %v", waited, w.timeout)
		}
		time.Sleep(w.delay)
		if err := w.request("slow", 2); !errors.Is(err, errIncomplete) {
			t.Errorf("a request of a leader that lacks entries: got %v, want %v", err, errIncomplete)
		}
	})
}

// fakeCompleteness is a completeness whose queries get their replies from the test.
type fakeCompleteness struct {
	*completeness
	t     *testing.T
	wg    syncutil.Group
	delay time.Duration // before each reply

	mu      sync.Mutex // guards the fields below
	asked   map[string]int
	answers map[string]error
}

func newQuestioned(t *testing.T) *fakeCompleteness {
	w := &fakeCompleteness{t: t, asked: map[string]int{}, answers: map[string]error{}, delay: time.Millisecond}
	w.completeness = &completeness{
		timeout:      time.Second,
		queryTimeout: 10 * time.Second,
		mayFollow: func(_ context.Context, leader string, _ uint64) error {
			time.Sleep(w.delay)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.asked[leader]++
			return w.answers[leader]
		},
	}
	t.Cleanup(w.wg.Wait)
	return w
}

func (w *fakeCompleteness) answer(leader string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answers[leader] = err
}

// request returns the error for a request of the leader of a term.
func (w *fakeCompleteness) request(leader string, term uint64) error {
	<-w.askLeader(w.t.Context(), w.wg.Go, leader, term)
	return w.check(&raft.AppendEntriesRequest{RPCHeader: headerFrom(leader), Term: term})
}

// vote returns the error for a candidate that asks for both kinds of votes.
func (w *fakeCompleteness) vote(candidate string) error {
	w.askCandidate(w.t.Context(), w.wg.Go, candidate, 9)
	err := errors.Join(w.check(&raft.RequestVoteRequest{RPCHeader: headerFrom(candidate), Term: 9}),
		w.check(&raft.RequestPreVoteRequest{RPCHeader: headerFrom(candidate), Term: 9}))
	time.Sleep(2 * w.delay) // let a query finish
	return err
}

// Requests from a deposed leader arrive while its successor is being queried. The member still
// learns that the successor lacks entries before raft sees the successor's request.
func TestReplacedLeaderHidesNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newQuestioned(t)
		w.answer("incomplete", errors.New("lacks entry 7"))
		answered := w.askLeader(t.Context(), w.wg.Go, "incomplete", 3)
		w.askLeader(t.Context(), w.wg.Go, "replaced", 2)
		<-answered
		if w.check(&raft.AppendEntriesRequest{RPCHeader: headerFrom("incomplete"), Term: 3}) == nil {
			t.Error("it follows a leader that lacks entries")
		}
	})
}
