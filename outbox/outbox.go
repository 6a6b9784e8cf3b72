// Package outbox is a durable store-and-forward queue for events. It suits machines that are often
// offline, such as sensors and tills, and services whose writes must not wait for the cluster.
//
// [Outbox.Put] returns when an event is on the disk of this machine. The outbox delivers events in the background. Each event arrives
// in the cluster once, in the order of the Puts, despite crashes of either side and weeks without a connection.
//
//	box, err := outbox.Open("/var/lib/till/outbox", func(ctx context.Context) (*skiff.DB, error) {
//		return skiff.Dial(ctx, []string{"db-1.example:9490"}, skiff.DialOptions{})
//	}, outbox.Options{Prefix: []byte("sales/")})
//
// An event that was put survives a crash of this machine. If the machine loses its disk, events that were not delivered are lost. If
// that is not enough, write to the cluster directly.
//
// # Reading events
//
// The keys of events begin with the prefix and the time of the Put, see [Between]. Events can arrive weeks late, so a reader
// must continue by the cursor of [skiff.DB.Watch], and not by the last key. [List] returns the time up to which each outbox has
// delivered everything.
package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
)

// Options configures an [Outbox]. The zero value of each field means its default.
type Options struct {
	// Prefix begins the keys of all events, and what the cluster stores about the outbox. A client with the right to write there
	// needs no other right. If it is nil, the outbox has the prefix of the last Open, and a new one has none. Events that wait
	// keep theirs.
	Prefix []byte
	// MaxBytes is how many bytes of events may wait for their delivery, where each counts 100 more than it has. Default 1 GiB.
	MaxBytes int64
	// MaxEvent is the maximum size of an event in bytes. Default 1 MiB. The cluster has a limit of its own for values,
	// see [skiff.Limits].
	MaxEvent int
	// Logger gets a record when the delivery stops, with the reason, and when it continues. Default: no logging.
	Logger *slog.Logger
}

// Errors of [Outbox.Put]. The event was not stored.
var (
	// ErrFull means that too many events wait, see Options.MaxBytes.
	ErrFull = errors.New("the outbox is full")
	// ErrTooLarge means that an event is larger than Options.MaxEvent.
	ErrTooLarge = skiff.ErrTooLarge
	// ErrClosed means that the outbox was closed.
	ErrClosed = errors.New("the outbox is closed")
)

// Outbox stores events, and delivers them to a cluster. It is safe for concurrent use. One process can have a directory open
// at a time.
type Outbox struct {
	options Options
	connect func(context.Context) (*skiff.DB, error)
	spool   *spool
	cancel  context.CancelFunc
	running sync.WaitGroup

	// For the delivery only: which events let the writes of others go first, since all outboxes come at once after an outage;
	// how many events the next batch has, fewer after a refusal and on a slow line; and the last keys of the batches that were
	// sent, from the latest one that has arrived on.
	catchUp    *backlog.CatchUp
	batchLimit int
	sent       map[string]bool

	mu           sync.Mutex
	lastErr      error         // why the latest attempt to deliver has failed, nil if it has not
	attemptStart time.Time     // when the present attempt began, zero while there are no events
	changed      chan struct{} // closed when events are delivered, or trouble changes
}

// Open opens the outbox in a directory, and creates it if necessary. It needs no connection: connect is called in the
// background, again and again, until it returns a handle. The outbox closes the handle. On a member of the cluster, connect
// returns [skiff.Node.DB].
//
// The error is a [skiff.ErrInUse] if the outbox is open already, and a [skiff.ErrMismatch] if the directory has other data.
func Open(dir string, connect func(context.Context) (*skiff.DB, error), o Options) (*Outbox, error) {
	return open(dir, func() (storage.Files, error) { return dirFiles(dir) }, connect, o)
}

// dirFiles opens the files in a directory, unless they are in use or those of a node.
func dirFiles(dir string) (storage.Files, error) {
	if _, err := os.Stat(filepath.Join(dir, "skiff.json")); err == nil {
		return nil, fmt.Errorf("%w: it has the data of a node", skiff.ErrMismatch)
	}
	files, err := storage.DirFiles(dir)
	if errors.Is(err, syscall.EAGAIN) {
		return nil, fmt.Errorf("%w: the outbox is open already", skiff.ErrInUse)
	}
	return files, err
}

func open(dir string, files func() (storage.Files, error), connect func(context.Context) (*skiff.DB, error), o Options) (*Outbox, error) {
	if o.MaxBytes == 0 {
		o.MaxBytes = 1 << 30
	}
	if o.MaxEvent == 0 {
		o.MaxEvent = 1 << 20
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.MaxBytes < 0 || o.MaxEvent < 0 {
		return nil, errors.New("outbox: MaxBytes and MaxEvent must not be negative")
	}
	s, err := openSpool(dir, files, o)
	if err != nil {
		return nil, fmt.Errorf("open outbox %s: %w", dir, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	b := &Outbox{
		options: s.options, connect: connect, spool: s, cancel: cancel,
		catchUp: backlog.NewCatchUp(), batchLimit: batchEvents, sent: map[string]bool{}, changed: make(chan struct{}),
	}
	b.running.Go(s.run)
	b.running.Go(func() { b.deliver(ctx) })
	return b, nil
}

// Put stores an event, and returns the key that it will have in the cluster. When Put returns nil, the event is on this
// machine's disk, and will be delivered. Otherwise it is not stored, unless ctx has ended: then it may be.
//
// Besides [ErrFull], [ErrTooLarge] and [ErrClosed], the error can be that of the disk, such as syscall.ENOSPC, on Linux already
// when less than 64 MiB are free. Put works again when the disk does.
func (b *Outbox) Put(ctx context.Context, event []byte) (key []byte, err error) {
	keys, err := b.PutAll(ctx, event)
	if err != nil {
		return nil, err
	}
	return keys[0], nil
}

// PutAll stores several events in their order, which is much faster than as many calls of [Outbox.Put], since the disk syncs
// once. It returns their keys. After an error, only the first events are stored, as many as there are keys.
func (b *Outbox) PutAll(ctx context.Context, events ...[]byte) (keys [][]byte, err error) {
	var large error
	if i := slices.IndexFunc(events, func(e []byte) bool { return len(e) > b.options.MaxEvent }); i >= 0 {
		large = fmt.Errorf("%w: the event has %d bytes, and may have %d", ErrTooLarge, len(events[i]), b.options.MaxEvent)
		events = events[:i]
	}
	if len(events) > 0 {
		keys, err = b.spool.add(ctx, events)
	}
	return keys, cmp.Or(err, large)
}

// Flush waits until all events that were put before are in the cluster. If ctx ends earlier, the error also has the reason
// why the delivery does not go on.
func (b *Outbox) Flush(ctx context.Context) error {
	last := b.spool.lastPut()
	for {
		b.mu.Lock()
		changed := b.changed
		b.mu.Unlock()
		if b.spool.delivered() >= last {
			return nil
		}
		select {
		case <-changed:
		case <-b.spool.closed:
			return ErrClosed
		case <-ctx.Done():
			return errors.Join(errs.Ended(ctx), b.deliveryError())
		}
	}
}

// Pending returns how many events wait for their delivery.
func (b *Outbox) Pending() int64 { return b.spool.pending() }

// Status is the state of an [Outbox].
type Status struct {
	Pending int64     `json:"pending"` // events that wait for their delivery
	Bytes   int64     `json:"bytes"`   // their size
	Oldest  time.Time `json:"oldest"`  // when the first of them was put; zero if there is none
	// Trouble is the reason why the delivery has stopped: there is no connection, or the cluster refuses the next event. It is nil while
	// the delivery works.
	Trouble error `json:"-"`
}

// Status returns the state of the outbox.
func (b *Outbox) Status() Status {
	s := b.spool.status()
	s.Trouble = b.deliveryError()
	return s
}

// deliveryError returns why the delivery does not go on, nil if it does.
func (b *Outbox) deliveryError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if waits := time.Since(b.attemptStart); b.lastErr == nil && !b.attemptStart.IsZero() && waits > slowAfter {
		return fmt.Errorf("the cluster has not answered for %v", waits.Round(time.Second))
	}
	return b.lastErr
}

// setAttemptStart notes when an attempt to deliver begins, or a zero time while there are no events.
func (b *Outbox) setAttemptStart(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attemptStart = at
}

// Close closes the outbox. Events that wait are delivered after the next Open.
func (b *Outbox) Close() error {
	b.cancel()
	if !b.spool.stopAccepting() {
		return ErrClosed
	}
	b.running.Wait()
	return b.spool.closeDB()
}
