package outbox

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// setClock sets the clock of an outbox's machine.
func setClock(b *Outbox, to time.Time) {
	b.spool.mu.Lock()
	defer b.spool.mu.Unlock()
	set := time.Now()
	b.spool.now = func() time.Time { return to.Add(time.Since(set)) }
}

// safeLog is a log buffer that is safe for concurrent use.
type safeLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *safeLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *safeLog) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), text)
}

// Timestamps recover after the clock was decades ahead, with or without a reopen, and with or
// without events.
func TestClockWasDecadesAhead(t *testing.T) {
	testmode.OnlyFull(t)
	for name, events := range map[string][]string{"with events": {"a", "b"}, "without": nil} {
		for _, again := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				bubble(t, func(t *testing.T, c *skifftest.Cluster) {
					var log safeLog
					o := Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
					p := newPlace(t, c)
					b := p.open(o)
					setClock(b, time.Now().AddDate(40, 0, 0))
					put(t, b, events...)
					time.Sleep(2 * reportEvery)

					if again {
						closed(t, b)
						b = p.open(o)
					}
					defer func() { closed(t, b) }()

					setClock(b, time.Now())
					time.Sleep(2 * reportEvery)

					if !again || events != nil { // otherwise the wrong time was never stored
						if !log.has("readers may have gone past") {
							t.Error("the log lacks the warning that readers may have gone past")
						}
					}
					all, err := List(t.Context(), c.Client())
					if err != nil || len(all) != 1 || time.Since(all[0].Until).Abs() > 2*reportEvery {
						t.Errorf("the outboxes are %+v, %v, want one with a current watermark", all, err)
					}

					if key := put(t, b, "c")[0]; !strings.HasPrefix(string(key), time.Now().UTC().Format("2006-")) {
						t.Errorf("a new event has the key %s, want the current year", key)
					}
					flushed(t, b)
				})
			})
		}
	}
}

// A machine without a battery starts in 1970. The outbox's stored timestamp is then correct, and
// stays in use.
func TestClockStartsIn1970(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		key := put(t, b, "a")[0]
		flushed(t, b)
		closed(t, b)

		b = p.open(Options{})
		defer closed(t, b)
		setClock(b, time.Unix(0, 0))
		time.Sleep(2 * reportEvery)

		if next := put(t, b, "b")[0]; bytes.Compare(next, key) <= 0 {
			t.Errorf("got key %s, want one after %s", next, key)
		}
	})
}

// The cluster's latest write can be days older than the events of an outbox that was offline. Their
// timestamps must not be taken for wrong.
func TestClockStartsIn1970AfterQuietDays(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		defer func() { closed(t, b) }()

		require.NoError(t, c.Client().Put([]byte("k"), []byte("v"), nil))
		c.SetClock(0, 2*maxAhead)
		time.Sleep(2 * time.Minute) // until the cluster's time has caught up with the clock
		setClock(b, time.Now().Add(2*maxAhead))
		key := put(t, b, "a")[0]

		setClock(b, time.Unix(0, 0))
		p.offline.Store(false)
		flushed(t, b)

		if next := put(t, b, "b")[0]; bytes.Compare(next, key) <= 0 {
			t.Errorf("got key %s, want one after %s", next, key)
		}
	})
}
