package session

import (
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A writer and the leader must agree on which writes are large.
func TestIsLargeCountsEncodedBytes(t *testing.T) {
	for size := range 20_000 / 7 {
		value := strings.Repeat("v", 7*size)
		for _, w := range []command.Write{
			ops(putOp("k", value)),
			ops(slices.Repeat([]command.Op{putOp("k", value[:size/8])}, 32)...),
			{Conditions: []command.Condition{{Kind: command.CondRange, Limit: []byte(value), Version: 1 << 60}}},
		} {
			cost := command.Cost(len(w.Conditions), len(w.Ops), len(command.EncodeWrite(w)))
			if got := NewWrite(w).IsLarge(); got != (cost >= command.Large) {
				t.Fatalf("IsLarge is %v at a cost of %d, want true from %d on", got, cost, command.Large)
			}
		}
	}
}

// A group takes as many writes as the limits allow. No write in it modifies a key of an earlier
// versioned write in the group.
func TestGrouping(t *testing.T) {
	put := func(keys ...string) *pendingWrite {
		var w command.Write
		for _, key := range keys {
			w.Ops = append(w.Ops, putOp(key, ""))
		}
		return &pendingWrite{Write: NewWrite(w)}
	}
	versioned := func(keys ...string) *pendingWrite { w := put(keys...); w.Versioned = true; return w }
	alone := func() *pendingWrite { w := put("k"); w.alone = true; return w }
	remove := func(key string) *pendingWrite { return &pendingWrite{Write: NewWrite(ops(deleteOp(key)))} }
	compares := func(keys int) *pendingWrite {
		c := command.Condition{Kind: command.CondValue}
		return &pendingWrite{Write: NewWrite(command.Write{Conditions: slices.Repeat([]command.Condition{c}, keys)})}
	}
	large := put(strings.Repeat("x", maxGroupBytes/2+1))
	const most = MaxGroupReads / (valueCost + ReadOverhead)

	for _, test := range []struct {
		name    string
		waiting []*pendingWrite
		want    int // size of the first group
	}{
		{"one", []*pendingWrite{put("a")}, 1},
		{"several of one key", []*pendingWrite{put("a"), put("a"), remove("a")}, 3},
		{"a versioned write at the end", []*pendingWrite{put("a"), put("b"), versioned("a", "b")}, 3},
		{"a put after a versioned write of the same key", []*pendingWrite{versioned("a"), put("b"), put("a")}, 2},
		{"a deletion after it", []*pendingWrite{versioned("b", "a"), remove("a")}, 1},
		{"two versioned writes of a key", []*pendingWrite{versioned("a"), versioned("a")}, 1},
		{"versioned writes of different keys", []*pendingWrite{versioned("a"), versioned("b"), put("c")}, 3},
		{"a versioned write that only checks", []*pendingWrite{versioned(), put("a"), put("a")}, 3},
		{"one that has to be alone", []*pendingWrite{alone(), put("a")}, 1},
		{"one that has to be alone, later", []*pendingWrite{put("a"), alone(), put("a")}, 1},
		{"too many bytes", []*pendingWrite{large, large}, 1},
		{"one that has too many bytes by itself", []*pendingWrite{put(strings.Repeat("x", 2*maxGroupBytes)), put("a")}, 1},
		{"conditions that read just enough", []*pendingWrite{compares(most - 1), compares(1)}, 2},
		{"conditions that read too much", []*pendingWrite{compares(most), compares(1)}, 1},
		{"one that reads too much by itself", []*pendingWrite{compares(2 * most), put("a")}, 1},
		{"too many", slices.Repeat([]*pendingWrite{put("a")}, command.MaxWrites+1), command.MaxWrites},
	} {
		var g groupBuilder
		n := 0
		for n < len(test.waiting) && g.add(test.waiting[n]) {
			n++
		}
		if n != test.want {
			t.Errorf("%s: %d go into the first group, want %d", test.name, n, test.want)
		}
	}
}

// The version that a write returns belongs to that write alone: as long as a key has it, the key
// was not written again.
func TestReturnedVersionsAreUnique(t *testing.T) {
	inBubble(t, 0, func(p *writerTest) {
		p.write("1")
		p.opens(7)
		first := p.next()
		for range maxInFlight - 1 {
			p.write("x")
			p.next()
		}

		put := func(versioned bool) *caller {
			w := NewWrite(ops(putOp("lock", "")))
			w.Versioned = versioned
			return p.propose(w)
		}
		callers := []*caller{put(true), put(false), put(false), put(true), put(true)}
		first.ok(2)

		// The two unversioned writes can share a group with the versioned write that follows them.
		for i, n := range []int{1, 3, 1} {
			a := p.next()
			if len(a.cmd.Writes) != n {
				t.Errorf("a group of %d writes, want %d", len(a.cmd.Writes), n)
			}
			a.ok(uint64(10 + i))
		}

		var versions []uint64
		for _, c := range callers {
			o := <-c.done
			require.NoError(t, o.err)
			versions = append(versions, o.receipt.Version)
		}
		if versions[0] == versions[1] || versions[3] == versions[4] {
			t.Errorf("got the versions %v, want the first two to differ, and the last two", versions)
		}
		p.end(errStopped)
	})
}
