package outbox

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A part's position is kept for a year after its last update, by the cluster's clock. It is never
// removed if the machine's clock was not set.
func TestOldPositions(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		now := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
		c.Stop(0)
		c.SetClock(0, time.Until(now))
		c.Restart(0)
		synctest.Wait() // timestamps stand still until the node has read its clock

		for name, reported := range map[string]time.Time{
			"zzzzzzzzzzzz2": now.Add(-positionRetention - time.Hour),
			"zzzzzzzzzzzz3": now.Add(-positionRetention + time.Hour),
			"zzzzzzzzzzzz4": time.Unix(0, 0),
		} { // removeOldPositions starts at a random name, which sorts before these
			p := position{Last: 1, Reported: reported}
			require.NoError(t, p.write(t.Context(), c.Client(), part{prefix: "till/", name: name}.positionKey(), nil))
		}

		require.NoError(t, removeOldPositions(t.Context(), c.Client(), []byte("till/")))

		var left []string
		all, err := List(t.Context(), c.Client())
		for _, o := range all {
			left = append(left, o.Name)
		}
		if err != nil || fmt.Sprint(left) != "[zzzzzzzzzzzz3 zzzzzzzzzzzz4]" {
			t.Errorf("the positions of %s are left, %v, want '[zzzzzzzzzzzz3 zzzzzzzzzzzz4]'", left, err)
		}
	})
}

// An outbox that is reopened without new events is listed once, under its new name.
func TestOpenedAgainWithoutEvents(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		for range 3 {
			b := p.open(Options{})
			time.Sleep(time.Second) // lets it report that nothing is pending
			all, err := List(t.Context(), c.Client())
			if err != nil || len(all) != 1 {
				t.Errorf("the outboxes are %+v, %v, want exactly 1", all, err)
			}
			closed(t, b)
		}
	})
}

// A reopened outbox is listed at all times. Otherwise, if its connection failed at that moment,
// readers would not wait for it.
func TestStaysListed(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		begin, err := c.Client().GetSnapshot()
		require.NoError(t, err)
		defer begin.Release()
		cursor, err := begin.Cursor(t.Context())
		require.NoError(t, err)

		for _, events := range [][]string{{"a"}, {"b"}, nil, nil, {"c"}, nil} {
			b := p.open(Options{})
			put(t, b, events...)
			time.Sleep(time.Second)
			closed(t, b)
		}

		listed := map[string]bool{}
		last, err := c.Client().NodeStats(t.Context())
		require.NoError(t, err)
		for commit, err := range c.Client().Extension(positionExtension).Watch(t.Context(), nil,
			skiff.After(cursor), skiff.ProgressEvery(0)) {
			require.NoError(t, err)
			for _, change := range commit.Changes {
				var p position
				if !change.Deleted {
					require.NoError(t, json.Unmarshal(change.Value, &p))
				}
				if listed[string(change.Key)] = !change.Deleted && !p.Done; !listed[string(change.Key)] {
					delete(listed, string(change.Key))
				}
			}

			if len(commit.Changes) > 0 && len(listed) != 1 {
				t.Errorf("at version %d, %d are listed, want 1", commit.Version, len(listed))
			}
			if commit.Version >= last.AppliedIndex {
				break
			}
		}
	})
}

// After a change of the prefix, pending events and their position keep the old prefix. A nil prefix
// means the previous prefix.
func TestPrefixChanges(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		for i, prefix := range [][]byte{[]byte("a/"), nil, []byte("b/")} {
			b := p.open(Options{Prefix: prefix})
			put(t, b, fmt.Sprint(i))
			closed(t, b)
		}

		p.offline.Store(false)
		b := p.open(Options{})
		put(t, b, "3")
		flushed(t, b)

		if a, b := arrived(t, c.Client(), "a/"), arrived(t, c.Client(), "b/"); a != "0 1" || b != "2 3" {
			t.Errorf("got %q in a/ and %q in b/, want '0 1' and '2 3'", a, b)
		}
		all, err := List(t.Context(), c.Client())
		if err != nil || len(all) != 1 || string(all[0].Prefix) != "b/" {
			t.Errorf("the outboxes are %+v, %v, want only b/", all, err)
		}
		closed(t, b)
	})
}
