// Package outbox is a durable store-and-forward queue for events. It suits machines that are often
// offline, such as sensors and point-of-sale terminals, and services whose writes must not wait for
// the cluster.
//
// [Outbox.Put] returns when an event is on the local disk. The outbox delivers events in the
// background. Each event arrives in the cluster exactly once, in the order of the Puts, despite
// crashes of either side and weeks without a connection.
//
//	box, err := outbox.Open("/var/lib/till/outbox", func(ctx context.Context) (*skiff.DB, error) {
//		return skiff.Dial(ctx, []string{"db-1.example:9490"}, skiff.DialOptions{})
//	}, outbox.Options{Prefix: []byte("sales/")})
//
// A stored event survives a crash of the machine, but undelivered events are lost if its disk is
// lost. If you need more durability, write to the cluster directly.
//
// An outbox binds to the first cluster with disks that receives its events. It follows a cluster
// that was recovered from that one, and delivers to no other; see Options.Accept.
//
// # Reading events
//
// An event's key starts with the prefix and the time of the Put; see [Between]. Events can arrive
// weeks late, so a reader must resume from the cursor of [skiff.DB.Watch], not from the last key.
// [List] returns the time up to which each outbox has delivered all events.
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
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Options configures an [Outbox]. The zero value of each field means its default.
type Options struct {
	// Prefix is the key prefix of all events, and of the outbox's delivery position in the cluster.
	// Write permission for this prefix is the only permission needed. nil means the prefix of the
	// previous Open, or no prefix for a new outbox. Pending events keep the prefix that they were
	// put with.
	Prefix []byte
	// MaxBytes limits the total size of pending events. Each event counts as its size plus 100
	// bytes. Default 1 GiB.
	MaxBytes int64
	// MaxEvent is the maximum size of an event in bytes. Default 1 MiB. The cluster's limit for
	// values also applies; see [skiff.Limits].
	MaxEvent int
	// Accept is the ID of a cluster that may receive the events, although the outbox is bound to
	// another one; see [OtherClusterError]. That includes a cluster that was restored from a backup
	// or relocated. The outbox binds to it when it connects, unless it is all in memory. An outbox
	// that is not bound yet delivers to no other cluster.
	Accept string
	// Skip lists the keys of events that are deleted if the cluster rejects them, so that they no
	// longer block later events. [Dump] can save them first.
	Skip [][]byte
	// Logger logs when delivery stalls, with the reason, when it resumes, and when events are lost
	// or skipped. Default: [slog.Default], for warnings and errors only.
	Logger *slog.Logger

	path string // the absolute path of the directory; "" on a simulated disk
}

// Errors of [Outbox.Put]. The event was not stored.
var (
	// ErrFull means that the pending events would exceed Options.MaxBytes.
	ErrFull = errors.New("the outbox is full")
	// ErrTooLarge means that an event is larger than Options.MaxEvent.
	ErrTooLarge = skiff.ErrTooLarge
	// ErrClosed means that the outbox was closed.
	ErrClosed = errors.New("the outbox is closed")
)

var (
	errAlreadyOpen = fmt.Errorf("%w: the outbox is open already", skiff.ErrInUse)
	errNotOutbox   = fmt.Errorf("%w: the directory contains a goleveldb that is not an outbox", skiff.ErrMismatch)
)

// Outbox stores events, and delivers them to a cluster. It is safe for concurrent use. Only one
// process at a time can open a directory.
type Outbox struct {
	options Options
	connect func(context.Context) (*skiff.DB, error)
	spool   *spool
	cancel  context.CancelFunc
	running sync.WaitGroup

	// Used only by the delivery goroutine:
	//   - catchUp selects the backlog, which is sent as background writes, because all outboxes
	//     reconnect at once after an outage.
	//   - batchLimit is the maximum number of events in the next batch. It shrinks after a
	//     rejection or a timeout.
	//   - sentKeys holds the last key of the latest acknowledged batch, and of each batch sent
	//     since. See isCloned.
	catchUp    *backlog.CatchUp
	batchLimit int
	sentKeys   map[string]bool

	mu           sync.Mutex
	lastErr      error         // error of the latest delivery attempt; nil after a success
	attemptStart time.Time     // start of the current attempt; zero while idle
	changed      chan struct{} // closed and replaced after each delivery step or error
}

// Open opens the outbox in a directory, and creates it if necessary. Open needs no connection:
// connect is retried in the background until it returns a handle. The outbox closes that handle. On
// a cluster member, connect can return [skiff.Node.DB].
//
// The handle's TTL applies to the events, and also to the outbox's position. After a longer outage,
// [List] omits the outbox, and its last batch can arrive again. A batch that is applied counts as
// delivered, even if it misses the handle's commit level.
//
// Open returns [skiff.ErrInUse] if the outbox is already open, and [skiff.ErrMismatch] if the
// directory contains other data. A damaged journal loses only its unreadable events; see [Status].
// Other damage, and a deleted journal, give [skiff.ErrCorrupt], here or in the delivery; see [Dump].
func Open(dir string, connect func(context.Context) (*skiff.DB, error), o Options) (*Outbox, error) {
	path, err := datadir.Abs(dir) // it is opened again after a disk error, perhaps after a Chdir
	if err != nil {
		return nil, fmt.Errorf("open outbox: %w", err)
	}

	if dir != "" { // "" is the working directory, whose other files must keep their owners
		dir = path
	}
	o.path = path
	return open(dir, func() (storage.Files, error) { return dirFiles(path) }, connect, o)
}

// dirFiles opens the files in a directory. It refuses a directory that is in use or belongs to a
// node.
func dirFiles(dir string) (storage.Files, error) {
	if err := checkNotNode(dir); err != nil {
		return nil, err
	}

	files, err := storage.DirFiles(dir)
	if errors.Is(err, syscall.EAGAIN) {
		return nil, errAlreadyOpen
	}
	return files, err
}

// checkNotNode returns an error if dir is the data directory of a node.
func checkNotNode(dir string) error {
	_, err := os.Stat(filepath.Join(dir, "skiff.json"))
	if err == nil {
		return fmt.Errorf("%w: the directory contains a node's data", skiff.ErrMismatch)
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// open is [Open] with a replaceable file system, for tests.
func open(
	dir string, openFiles func() (storage.Files, error), connect func(context.Context) (*skiff.DB, error), o Options,
) (*Outbox, error) {
	if o.MaxBytes == 0 {
		o.MaxBytes = 1 << 30
	}
	if o.MaxEvent == 0 {
		o.MaxEvent = 1 << 20
	}
	o.Logger = logutil.OrDefault(o.Logger)
	if o.MaxBytes < 0 || o.MaxEvent < 0 {
		return nil, errors.New("outbox: MaxBytes and MaxEvent must not be negative")
	}

	s, err := openSpool(dir, openFiles, o)
	if err != nil {
		return nil, fmt.Errorf("open outbox %s: %w", dir, asCorrupt(storage.Damaged(dir, err)))
	}

	ctx, cancel := context.WithCancel(context.Background())
	b := &Outbox{
		options:    s.options,
		connect:    connect,
		spool:      s,
		cancel:     cancel,
		catchUp:    backlog.NewCatchUp(),
		batchLimit: batchEvents,
		sentKeys:   map[string]bool{},
		changed:    make(chan struct{}),
	}

	b.running.Go(s.runWriter)
	b.running.Go(func() { b.deliver(ctx) })
	return b, nil
}

// Put stores an event, and returns the key that it will have in the cluster. If Put succeeds, the
// event is on the local disk and will be delivered. After an error the event is not stored, except
// that it may be stored if ctx is done.
//
// Put returns [ErrFull], [ErrTooLarge], [ErrClosed] or a disk error. On Linux it returns
// syscall.ENOSPC as soon as less than 64 MiB are free. Put works again once the disk has recovered.
// It also fails if the outbox's directory or journal was deleted.
func (b *Outbox) Put(ctx context.Context, event []byte) (key []byte, err error) {
	keys, err := b.PutAll(ctx, event)
	if err != nil {
		return nil, err
	}
	return keys[0], nil
}

// PutAll stores several events in order, and returns their keys. It syncs the disk once, so it is
// much faster than separate calls of [Outbox.Put]. After an error, only the first len(keys) events
// are stored.
func (b *Outbox) PutAll(ctx context.Context, events ...[]byte) (keys [][]byte, err error) {
	var tooLargeErr error
	if i := slices.IndexFunc(events, func(e []byte) bool { return len(e) > b.options.MaxEvent }); i >= 0 {
		tooLargeErr = fmt.Errorf("%w: the event has %d bytes, and the limit is %d",
			ErrTooLarge, len(events[i]), b.options.MaxEvent)
		events = events[:i]
	}

	if len(events) > 0 {
		keys, err = b.spool.addEvents(ctx, events)
	}
	return keys, cmp.Or(err, tooLargeErr)
}

// Flush waits until all events put before the call are in the cluster, skipped or lost; see
// Status.Lost. If ctx is done first, the error includes the reason why delivery is stalled.
func (b *Outbox) Flush(ctx context.Context) error {
	last := b.spool.lastStored()
	for {
		b.mu.Lock()
		changed := b.changed
		b.mu.Unlock()
		if b.spool.lastDelivered() >= last {
			return nil
		}

		select {
		case <-changed:
		case <-b.spool.closed:
			return ErrClosed
		case <-ctx.Done():
			return errors.Join(errs.ContextCause(ctx), b.deliveryError())
		}
	}
}

// Pending returns the number of undelivered events.
func (b *Outbox) Pending() int64 { return b.spool.pending() }

// Status is the state of an [Outbox].
type Status struct {
	Pending int64     `json:"pending"` // number of undelivered events
	Bytes   int64     `json:"bytes"`   // their total size
	Oldest  time.Time `json:"oldest"`  // when the oldest was put; zero if nothing is pending

	// Lost counts the events that the delivery has found missing on the disk, since the outbox was
	// created. Until the delivery gets there, they count as pending. It also counts delivered events
	// that the cluster has lost in a recovery, restore or rollback, but only those of the latest Open
	// that had any.
	Lost int64 `json:"lost"`
	// Damaged is the path of the latest copy that the outbox has kept of a corrupt journal, as of
	// Open, or "". A copy stays until you delete it. Lost does not count the events at the very end
	// of such a file. A power loss can leave one too, without losing an event.
	Damaged string `json:"damaged,omitempty"`

	// Trouble is why delivery is stalled: there is no connection, another cluster answers, or the
	// cluster refuses the next event. It is nil while delivery works.
	Trouble error `json:"-"`
}

// Status returns the state of the outbox. After Close, it returns the last counts, without Oldest.
func (b *Outbox) Status() Status {
	s := b.spool.status()
	s.Trouble = b.deliveryError()
	return s
}

// deliveryError returns why delivery is stalled, or nil.
func (b *Outbox) deliveryError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	elapsed := time.Since(b.attemptStart)
	attemptIsSlow := !b.attemptStart.IsZero() && elapsed > slowAfter
	if b.lastErr == nil && attemptIsSlow {
		return fmt.Errorf("the cluster has not answered for %v", elapsed.Round(time.Second))
	}
	return b.lastErr
}

// setAttemptStart records the start of a delivery attempt. The zero time means idle.
func (b *Outbox) setAttemptStart(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attemptStart = at
}

// Close closes the outbox. Pending events are delivered after the next Open. Once Close has
// returned, no method touches the directory. A second Close returns [ErrClosed]. Close may return
// [skiff.ErrCorrupt] for damage that a compaction has found, and closes the outbox even so.
func (b *Outbox) Close() error {
	b.cancel()
	if !b.spool.stopAccepting() {
		return ErrClosed
	}
	b.running.Wait()
	return b.spool.closeDB()
}
