package membership

import (
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

func TestIsBehind(t *testing.T) {
	here, other := wire.Incarnation{1}, wire.Incarnation{2}
	own := wire.Progress{Incarnation: here, Start: wire.Start{Number: 5, Nonce: 50}, Term: 3, Index: 100}
	for name, test := range map[string]struct {
		remembered wire.Progress
		want       bool
	}{
		"nothing":           {wire.Progress{}, false},
		"another directory": {wire.Progress{Incarnation: other, Start: wire.Start{Number: 9}, Term: 9}, false},
		"the start before": {
			wire.Progress{Incarnation: here, Start: wire.Start{Number: 4, Nonce: 40}, Term: 3, Index: 100}, false,
		},
		"this start":                  {own, false},
		"a later start":               {wire.Progress{Incarnation: here, Start: wire.Start{Number: 6, Nonce: 60}}, true},
		"this start, of another copy": {wire.Progress{Incarnation: here, Start: wire.Start{Number: 5, Nonce: 51}}, true},
		"a longer log":                {wire.Progress{Incarnation: here, Start: wire.Start{Number: 4}, Term: 3, Index: 101}, true},
		"a longer log of an old term": {wire.Progress{Incarnation: here, Start: wire.Start{Number: 4}, Term: 2, Index: 900}, false},
		"a later term":                {wire.Progress{Incarnation: here, Start: wire.Start{Number: 4}, Term: 4, Index: 1}, true},
	} {
		if got := isBehind(own, test.remembered); got != test.want {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}

func TestPeerProgress(t *testing.T) {
	var m peerProgress
	const a = "/ip4/10.0.0.1/tcp/9490"
	first, second := wire.Incarnation{1}, wire.Incarnation{2}

	m.recordIndex(a, 9, 9) // ignored: the node has no recorded start
	if m.recordStart(a, first, wire.Start{}) {
		t.Error("recordStart reports an empty start as new")
	}
	if !m.recordStart(a, first, wire.Start{Number: 2, Nonce: 7}) {
		t.Error("recordStart does not report the first start as new")
	}
	if m.recordStart(a, first, wire.Start{Number: 2, Nonce: 8}) {
		t.Error("recordStart reports a start with the same number as new")
	}

	m.recordIndex(a, 3, 10)
	m.recordIndex(a, 3, 9)
	m.recordIndex(a, 2, 99)
	want := wire.Progress{Incarnation: first, Start: wire.Start{Number: 2, Nonce: 7}, Term: 3, Index: 10}
	if got := m.of(a); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	saved, err := m.encode()
	if again, errAgain := m.encode(); err != nil || errAgain != nil || again != nil {
		t.Errorf("encode returned %v, and then %q, %v; want no errors, and no data the second time", err, again, errAgain)
	}
	var loaded peerProgress
	if err := loaded.decode(saved); err != nil || loaded.of(a) != want {
		t.Errorf("loaded %+v, %v, want %+v", loaded.of(a), err, want)
	}

	const gone = "/ip4/10.0.0.2/tcp/9490"
	m.recordStart(gone, first, wire.Start{Number: 1})
	m.retain([]string{a})
	if m.of(gone) != (wire.Progress{}) || m.of(a) != want {
		t.Errorf("got %+v for a former member and %+v for a member, want nothing and %+v", m.of(gone), m.of(a), want)
	}

	m.recordStart(a, second, wire.Start{Number: 1})
	if got := m.of(a); got != (wire.Progress{Incarnation: second, Start: wire.Start{Number: 1}}) {
		t.Errorf("of an emptied directory: got %+v, want only the second incarnation and start 1", got)
	}
}
