package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"maps"
	mathrand "math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/outbox"
)

// prefix is the key prefix of all events. A timestamp and a random suffix follow, as in the keys of
// an outbox.
const prefix = "event/"

// newKey returns the key for a new event.
func newKey() []byte {
	return fmt.Appendf(nil, "%s%s-%s", prefix, time.Now().UTC().Format("2006-01-02T15:04:05.000000000Z"), rand.Text())
}

type event struct{ key, value []byte }

// clusterTimeout is how long a write waits for a cluster before it tries the next cluster. It is
// longer than an election.
const clusterTimeout = 5 * time.Second

// layout describes the location of each machine, and which machines host the members of each
// cluster.
type layout struct {
	Machines map[string]machine
	Clusters map[string][]string
}

type machine struct{ Region, Zone, Address, HTTP string }

func (l layout) addresses(cluster string) (all []string) {
	for _, name := range l.Clusters[cluster] {
		all = append(all, l.Machines[name].Address+"/"+cluster)
	}
	return all
}

// distance returns 0 if a cluster has a member in the zone of a machine, 1 if it has one in the region, and otherwise 2.
func (l layout) distance(from machine, cluster string) int {
	nearest := 2
	for _, name := range l.Clusters[cluster] {
		switch m := l.Machines[name]; {
		case m.Region == from.Region && m.Zone == from.Zone:
			return 0
		case m.Region == from.Region:
			nearest = 1
		}
	}
	return nearest
}

// archive presents the events of all clusters as one log. It is safe for concurrent use.
type archive struct {
	clusters   []*cluster
	stop       context.CancelFunc
	connecting sync.WaitGroup
}

type cluster struct {
	name      string
	distance  int            // from this machine
	outbox    *outbox.Outbox // holds the events that are only on this machine so far
	connected chan struct{}  // closed once db is set
	db        *skiff.DB
}

// open opens the archive for a machine, whose outboxes are in dir. It needs no connection.
func open(l layout, here, dir string) (*archive, error) {
	ctx, stop := context.WithCancel(context.Background())
	a := &archive{stop: stop}
	for name := range l.Clusters {
		connect := func(ctx context.Context) (*skiff.DB, error) {
			return skiff.Dial(ctx, l.addresses(name), skiff.DialOptions{})
		}
		box, err := outbox.Open(filepath.Join(dir, "outbox-"+name), connect, outbox.Options{Prefix: []byte(prefix)})
		if err != nil {
			return nil, errors.Join(err, a.close())
		}

		c := &cluster{
			name:      name,
			distance:  l.distance(l.Machines[here], name),
			outbox:    box,
			connected: make(chan struct{}),
		}
		a.clusters = append(a.clusters, c)
		a.connecting.Go(func() { c.connect(ctx, connect) })
	}
	return a, nil
}

func (a *archive) close() (err error) {
	a.stop()
	a.connecting.Wait()

	for _, c := range a.clusters {
		err = errors.Join(err, c.outbox.Close())
		if c.db != nil {
			err = errors.Join(err, c.db.Close())
		}
	}
	return err
}

// connect retries until it is connected. After that, the handle reconnects by itself.
func (c *cluster) connect(ctx context.Context, dial func(context.Context) (*skiff.DB, error)) {
	for ctx.Err() == nil {
		db, err := dial(ctx)
		if err == nil {
			c.db = db
			close(c.connected)
			return
		}

		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

func (c *cluster) database(ctx context.Context) (*skiff.DB, error) {
	select {
	case <-c.connected:
		return c.db, nil
	case <-time.After(clusterTimeout):
		return nil, errors.New("none of its machines has answered yet")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// named adds the name of the cluster to an error.
func (c *cluster) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cluster %s: %w", c.name, err)
}

// nearFirst returns the clusters sorted by distance. Clusters at the same distance are shuffled.
func (a *archive) nearFirst() []*cluster {
	order := slices.Clone(a.clusters)
	mathrand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	slices.SortStableFunc(order, func(a, b *cluster) int { return a.distance - b.distance })
	return order
}

// put stores an event in any cluster, and returns when the event has reached the commit level
// there. After an error, repeat the call with the same key.
func (a *archive) put(ctx context.Context, e event, level skiff.CommitLevel) error {
	var failed []error
	for _, c := range a.nearFirst() {
		err := c.put(ctx, e, level)
		if err == nil {
			return nil
		}

		failed = append(failed, c.named(err)) // any of these clusters may have stored the event
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(failed...)
}

func (c *cluster) put(ctx context.Context, e event, level skiff.CommitLevel) error {
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()

	db, err := c.database(ctx)
	if err != nil {
		return err
	}

	db = db.WithCommit(level)
	if _, err = db.PutIfAbsent(ctx, e.key, e.value); errors.Is(err, skiff.ErrConflict) {
		_, err = db.WriteIf(ctx, nil) // already stored; an empty write waits for the commit level
	}
	return err
}

// putHere stores an event on this machine, which delivers it later, and returns its key.
func (a *archive) putHere(ctx context.Context, value []byte) (key []byte, err error) {
	c := a.nearFirst()[0]
	key, err = c.outbox.Put(ctx, value)
	return key, c.named(err)
}

// events yields the events in the time range [from, to) in key order, without duplicates. The
// sequence stops after an error.
func (a *archive) events(ctx context.Context, from, to time.Time) iter.Seq2[event, error] {
	return func(yield func(event, error) bool) {
		next := map[*cluster]iterator.Iterator{} // each is at its cluster's next event
		move := func(c *cluster, it iterator.Iterator) error {
			if it.Next() {
				return nil
			}
			delete(next, c)
			return c.named(it.Error())
		}

		for _, c := range a.clusters {
			db, err := c.database(ctx)
			if err != nil {
				yield(event{}, c.named(err))
				return
			}
			next[c] = db.NewIterator(outbox.Between([]byte(prefix), from, to), nil)
			defer next[c].Release()
			if err := move(c, next[c]); err != nil {
				yield(event{}, err)
				return
			}
		}

		for len(next) > 0 {
			first := slices.MinFunc(slices.Collect(maps.Values(next)), func(a, b iterator.Iterator) int {
				return bytes.Compare(a.Key(), b.Key())
			})
			e := event{bytes.Clone(first.Key()), bytes.Clone(first.Value())}
			if !yield(e, nil) {
				return
			}

			for c, it := range next { // a retried write can leave the event in two clusters
				if bytes.Equal(it.Key(), e.key) {
					if err := move(c, it); err != nil {
						yield(event{}, err)
						return
					}
				}
			}
		}
	}
}

// watch calls see at least once for each event, as soon as the event is stored. Duplicates have the
// same key. cursors maps each cluster's name to the cursor to resume after; without a cursor, watch
// starts at the cluster's oldest event. So it does if the cursor has expired. watch updates cursors,
// so the caller can store them to resume later.
func (a *archive) watch(ctx context.Context, cursors map[string]skiff.Cursor, see func(event) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var (
		watching sync.WaitGroup
		mu       sync.Mutex // guards cursors, and serializes calls of see
	)
	begun := maps.Clone(cursors)
	for _, c := range a.clusters {
		after := skiff.After(begun[c.name])
		watching.Go(func() {
			cancel(c.named(c.watch(ctx, after, func(commit skiff.Commit) error {
				mu.Lock()
				defer mu.Unlock()
				for _, change := range commit.Changes {
					if err := see(event{change.Key, change.Value}); err != nil {
						return err
					}
				}
				cursors[c.name] = commit.Cursor
				return nil
			})))
		})
	}

	watching.Wait()
	return context.Cause(ctx)
}

func (c *cluster) watch(ctx context.Context, after skiff.WatchOption, see func(skiff.Commit) error) error {
	db, err := c.database(ctx)
	if err != nil {
		return err
	}

	for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte(prefix)), after, skiff.WithResync()) {
		if err == nil {
			err = see(commit)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
