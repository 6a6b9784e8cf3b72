package skiff

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// kindsOf returns the kinds of all events until the subscription is closed.
func kindsOf(s *Subscription) (kinds []EventKind) {
	for e := range s.C {
		kinds = append(kinds, e.Kind())
	}
	return kinds
}

// A subscription receives the events of its kinds in order, as far as its buffer allows. Started is
// always first, even if other events were emitted before it, and Stopped is always last.
func TestSubscriptions(t *testing.T) {
	t.Parallel()
	const early, started, ready, notReady, stopped = KindWarning, KindStarted, KindReady, KindNotReady, KindStopped
	all := []EventKind{started, early, ready, notReady, ready, stopped}
	for _, test := range []struct {
		name   string
		buffer int
		kinds  []EventKind
		want   []EventKind
		missed uint64
	}{
		{name: "all", buffer: 10, want: all},
		{name: "buffer just large enough", buffer: 6, want: all},
		{name: "buffer too small for the last event", buffer: 5, want: all[:5], missed: 1},
		{name: "buffer of one", buffer: 1, want: all[:1], missed: 5},
		{name: "zero buffer", buffer: 0, want: all[:1], missed: 5},
		{name: "negative buffer", buffer: -1, want: all[:1], missed: 5},
		{name: "one kind", buffer: 10, kinds: []EventKind{ready}, want: []EventKind{ready, ready}},
		{name: "two kinds", buffer: 10, kinds: []EventKind{stopped, notReady}, want: []EventKind{notReady, stopped}},
		{name: "a kind twice", buffer: 10, kinds: []EventKind{notReady, notReady}, want: []EventKind{notReady}},
		{name: "a kind that is never emitted", buffer: 10, kinds: []EventKind{KindLeading}, want: nil},
		{
			name:   "filtered events use no buffer space",
			buffer: 2,
			kinds:  []EventKind{ready},
			want:   []EventKind{ready, ready},
		},
		{
			name:   "filtered events do not count as missed",
			buffer: 1,
			kinds:  []EventKind{ready},
			want:   []EventKind{ready},
			missed: 1,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			var e events
			asked := slices.Clone(test.kinds)
			before := e.subscribe(test.buffer, asked)
			e.emit(Warning{})
			starting := e.subscribe(test.buffer, asked)
			for i := range asked {
				asked[i] = KindRPCLatency // the caller may change its slice
			}

			e.open(Started{})
			e.emit(Ready{})
			e.emit(NotReady{})
			e.emit(Ready{})
			e.close(Stopped{})
			e.emit(Ready{}) // dropped, because it comes after close

			for when, s := range map[string]*Subscription{"before": before, "starting": starting} {
				if got := kindsOf(s); !slices.Equal(got, test.want) || s.Missed() != test.missed {
					t.Errorf("%s: got %v and missed %d, want %v and %d", when, got, s.Missed(), test.want, test.missed)
				}
				s.Close()
			}
		})
	}
}

// A subscription's channel is closed by Close, which can be repeated, or when its node stops.
// Events that were already delivered can still be received.
func TestSubscriptionClose(t *testing.T) {
	t.Parallel()
	var e events
	closed, other := e.subscribe(10, nil), e.subscribe(10, nil)

	e.open(Started{})
	late := e.subscribe(10, nil)
	e.emit(Ready{})
	closed.Close()
	closed.Close()
	e.emit(NotReady{})
	e.close(Stopped{})

	for name, test := range map[string]struct {
		s    *Subscription
		want []EventKind
	}{
		"closed":              {closed, []EventKind{KindStarted, KindReady}},
		"not closed":          {other, []EventKind{KindStarted, KindReady, KindNotReady, KindStopped}},
		"since it ran":        {late, []EventKind{KindReady, KindNotReady, KindStopped}},
		"since it is stopped": {e.subscribe(10, nil), nil},
	} {
		if got := kindsOf(test.s); !slices.Equal(got, test.want) || test.s.Missed() > 0 {
			t.Errorf("%s: got %v and missed %d, want %v", name, got, test.s.Missed(), test.want)
		}
		test.s.Close()
		test.s.Close()
	}
}

// Many goroutines emit events while subscribers come and go, some of them slow or blocked. No
// subscriber blocks an emitter. Each event is delivered or counted as missed, and the events of one
// goroutine stay in order.
func TestConcurrentSubscribers(t *testing.T) {
	t.Parallel()
	const emitters, each = 8, 500
	var e events
	e.open(Started{})

	var emitting, subscribing sync.WaitGroup
	for _, buffer := range []int{1, 16, emitters*each + 1} {
		s := e.subscribe(buffer, nil)
		subscribing.Go(func() {
			got, order := uint64(0), map[string]uint64{}
			for event := range s.C {
				got++
				if l, ok := event.(NewLeader); ok {
					if l.Term <= order[l.Leader] {
						t.Errorf("event %d of emitter %s came after %d", l.Term, l.Leader, order[l.Leader])
					}
					order[l.Leader] = l.Term
				}
			}

			if got+s.Missed() != emitters*each+1 {
				t.Errorf("%d events with a buffer of %d, and %d missed, want %d in all",
					got, buffer, s.Missed(), emitters*each+1)
			}
			if buffer > emitters*each && s.Missed() > 0 {
				t.Errorf("%d missed although the buffer fits all", s.Missed())
			}
		})
	}

	blocked := e.subscribe(1, nil)
	for i := range emitters {
		emitting.Go(func() {
			for n := range uint64(each) {
				e.emit(NewLeader{EventInfo{Term: n + 1}, fmt.Sprint(i)})
			}
		})
		subscribing.Go(func() {
			for range each / 10 {
				s := e.subscribe(2, []EventKind{KindNewLeader})
				subscribing.Go(s.Close)
				for range s.C { // until it is closed
				}
				s.Close()
			}
		})
	}

	emitting.Wait()
	e.close(Stopped{})
	subscribing.Wait()

	if blocked.Missed() != emitters*each {
		t.Errorf("a blocked subscriber missed %d events, want all %d", blocked.Missed(), emitters*each)
	}
}

// If Start fails after raft has started, the node still emits the state changes of both the start
// and the shutdown, followed by Stopped.
func TestEventsOfFailedStart(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		n, err := New(realNode, Options{
			Dir:       filepath.Join(t.TempDir(), "node"),
			Transport: memnet.New().Host(realNode),
		})
		require.NoError(t, err)
		s := n.Subscribe(100)

		for _, step := range []func(context.Context) error{n.openDisk, n.openState, n.listen, n.startRaft} {
			require.NoError(t, step(t.Context()))
		}
		if len(s.C) > 0 {
			t.Errorf("event before Started: %+v", <-s.C)
		}

		require.NoError(t, n.close())
		var last Event
		states := []State{StateStopped}
		for last = range s.C {
			if e, ok := last.(StateChanged); ok {
				if before := states[len(states)-1]; e.Old != before {
					t.Errorf("the state was %s, but the next event is %s→%s", before, e.Old, e.New)
				}
				states = append(states, e.New)
			}
		}
		if last.Kind() != KindStopped {
			t.Errorf("the last event is %s, want %s", last.Kind(), KindStopped)
		}
		if len(states) < 3 || states[1] != StateFollower || states[len(states)-1] != StateStopped {
			t.Errorf("the states are %v, want at least 3, with follower second and stopped last", states)
		}

		// raft may have changed its state just before it was shut down.
		if s := n.stateOf(raft.Candidate); s != StateStopped {
			t.Errorf("state after close: %s, want stopped", s)
		}
	})
}

// Even a very brief state is reported. A state that is reported late is followed by the current
// state. No state is reported twice in a row.
func TestStateChangedEventsHaveNoGaps(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		n := startedNode(t, t.Context(), realNode, Options{InMemory: true, Transport: memnet.New().Host(realNode)})
		require.NoError(t, n.WaitReady(t.Context()))
		synctest.Wait() // until it has reported everything
		s := n.Subscribe(100, KindStateChanged, KindNewLeader)

		raftNode{n}.StateChanged(raft.Leader)
		raftNode{n}.LeaderChanged(n.address)
		raftNode{n}.LeaderChanged("")
		if len(s.C) > 0 {
			t.Errorf("duplicate event for a node that already leads: %+v", <-s.C)
		}

		raftNode{n}.StateChanged(raft.Candidate)
		raftNode{n}.LeaderChanged("other")
		s.Close()
		var got []string
		for e := range s.C {
			switch e := e.(type) {
			case StateChanged:
				got = append(got, string(e.Old+"→"+e.New))
			case NewLeader:
				got = append(got, e.Leader)
			}
		}
		if want := []string{"leader→candidate", "candidate→leader", "other", n.address}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
