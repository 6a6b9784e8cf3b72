package faults_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// Three linked clusters accept writes while each suffers faults. At the end all have the same
// content, and a key that only one cluster writes has the value last written there.
//
// The test also simulates operator errors. One cluster has a mirror target in a range that the
// others write. A partner is reinstalled and writes unwanted defaults. A program continuously
// writes the same key in all clusters.
func TestLinksUnderFaults(t *testing.T) {
	t.Parallel()
	faults.OnlyForLong(t)
	seed, duration := faults.Setup(t, 5*time.Second)

	synctest.Test(t, func(t *testing.T) {
		little := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 200, time.Second, 200
		})
		l := &linkTest{t: t, shared: map[string][]write{}, sessions: map[string]bool{}}
		for i := range uint64(3) {
			l.clusters = append(l.clusters, skifftest.New(t, 3, little, skifftest.WithSeed(seed+i)))
			l.own = append(l.own, map[string]string{})
		}

		owner := l.clusters[refusing].Client().Owners()
		require.NoError(t, owner.Put([]byte("own-mirrored-"), []byte("a mirror"), nil))
		fresh := skifftest.New(t, 1).Client()

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var all sync.WaitGroup
		for i := range l.clusters {
			all.Go(func() { l.write(ctx, i) })
			all.Go(func() { l.writeSessions(ctx, i) })
			all.Go(func() { l.link(ctx, i) })
		}
		all.Go(func() { l.reinstallPartner(ctx, fresh) })

		shakeAll(t, duration, l.clusters...)
		cancel()
		all.Wait()
		if l.writes == [3]int{} {
			t.Error("no write was acknowledged during the faults")
		}

		require.NoError(t, owner.Delete([]byte("own-mirrored-"), nil))
		l.sync(t.Context())
		l.createConflicts(t.Context()) // it outlasts the sessions that were not renewed
		l.sync(t.Context())

		l.check(t.Context())
		l.checkConflicts(t.Context())
	})
}

type linkTest struct {
	t        *testing.T
	clusters []*skifftest.Cluster
	own      []map[string]string // by cluster: keys that only it writes; "?" after an unknown outcome
	mu       sync.Mutex
	shared   map[string][]write // writes to the keys that all clusters write, by key
	sessions map[string]bool    // whether each must exist in the end; see writeSessions
	writes   [3]int             // acknowledged writes, by cluster

	conflicts []string // keys with a conflict that was made on purpose
	runs      [3]int
}

type write struct {
	value      string // "" for a deletion
	begun, end time.Time
	known      bool // the outcome is known
	none       bool // there was nothing to delete
}

const (
	sharedKeys = 20
	refusing   = 1 // the cluster that refuses some keys
)

// reinstallPartner syncs once with a partner, and then repeatedly tries to sync with a fresh
// cluster under the same name. The fresh cluster has default values for all keys, and each such
// sync must fail.
func (l *linkTest) reinstallPartner(ctx context.Context, fresh *skiff.DB) {
	db := l.clusters[0].Client()
	p := link.Partner{Name: "paris", Nodes: []string{"/ip4/10.9.0.1/tcp/9490"}, Accept: true}
	for link.SetPartner(ctx, db, p) != nil && ctx.Err() == nil {
		time.Sleep(time.Second)
	}

	settings := new(leveldb.Batch)
	for i := range 500 {
		for c := range l.clusters {
			settings.Put(fmt.Append(nil, "own-", c, "-", i), []byte("default"))
		}
	}
	if err := fresh.Write(settings, nil); err != nil {
		l.t.Error(err)
	}

	for met := false; ctx.Err() == nil; time.Sleep(time.Second) {
		run, cancel := context.WithTimeout(ctx, 10*time.Second)
		if !met {
			err := link.SyncPartner(run, db, l.clusters[2].Client(), p)
			met = err == nil || errors.Is(err, link.ErrRefused)
		} else if err := link.SyncPartner(run, db, fresh, p); err == nil {
			l.t.Error("a reinstalled partner was linked without an error")
		}
		cancel()
	}
}

// checkConflicts checks that link.Conflicts lists each key of the conflicts that createConflicts
// made, regardless of earlier conflicts.
func (l *linkTest) checkConflicts(ctx context.Context) {
	if len(l.conflicts) == 0 {
		l.t.Error("no conflict was created")
	}
	listed := map[string]bool{}
	for _, c := range l.clusters {
		for lost, err := range link.Conflicts(ctx, c.Client(), false) {
			require.NoError(l.t, err)
			listed[string(lost.Key)] = true
		}
	}
	for _, key := range l.conflicts {
		if !listed[key] {
			l.t.Errorf("no conflict of %s is listed", key)
		}
	}
}

// createConflicts writes each shared key in two clusters while no link is running. The writes are
// far enough apart for their order to be clear.
func (l *linkTest) createConflicts(ctx context.Context) {
	r := rand.New(rand.NewPCG(l.clusters[0].Seed(), 3))
	for i := range sharedKeys {
		key, written := fmt.Sprint("shared-", i), map[string]bool{}
		for _, i := range r.Perm(3)[:2] {
			time.Sleep(2 * time.Second)
			if w := l.writeShared(ctx, r, i, key, fmt.Sprint(i, "-disagrees")); w.known && !w.none {
				written[w.value] = true
			}
		}
		if len(written) == 2 {
			l.conflicts = append(l.conflicts, key)
		}
	}
}

// write writes both keys that only cluster i writes and keys that all clusters write.
func (l *linkTest) write(ctx context.Context, i int) {
	r := rand.New(rand.NewPCG(l.clusters[i].Seed(), 1))
	for n := 0; ctx.Err() == nil; n++ {
		value := fmt.Sprint(i, "-", n)
		if r.IntN(3) == 0 {
			l.writeShared(ctx, r, i, fmt.Sprint("shared-", r.IntN(sharedKeys)*r.IntN(2)), value) // half go to one hot key
		} else {
			key := fmt.Sprint("own-", i, "-", r.IntN(500))
			if r.IntN(10) == 0 && i != refusing {
				key = fmt.Sprint("own-mirrored-", i, "-", r.IntN(50))
			}
			w := l.writeOne(ctx, r, i, key, value)
			l.own[i][key] = w.value
			if !w.known {
				l.own[i][key] = "?"
			}
		}
		time.Sleep(time.Duration(r.IntN(20)) * time.Millisecond)
	}
}

func (l *linkTest) writeShared(ctx context.Context, r *rand.Rand, i int, key, value string) write {
	w := l.writeOne(ctx, r, i, key, value)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !w.none {
		l.shared[key] = append(l.shared[key], w)
	}
	return w
}

// writeSessions writes keys with a short TTL in cluster i, and renews half of them. Right after that,
// the next cluster rewrites its copy with KeepTTL. That must neither end a key nor keep it alive.
func (l *linkTest) writeSessions(ctx context.Context, i int) {
	origin, next := l.clusters[i].Client().WithContext(ctx), l.clusters[(i+1)%3].Client().WithContext(ctx)
	for n := 0; ctx.Err() == nil; n++ {
		key, renews := fmt.Append(nil, "session-", i, "-", n), n%2 == 0
		_ = origin.WithTTL(3*time.Second).Put(key, []byte("new"), nil) // with any outcome, it must end
		time.Sleep(time.Second / 2)

		if !renews || origin.WithTTL(24*time.Hour).Put(key, []byte("new"), nil) == nil {
			l.mu.Lock()
			l.sessions[string(key)] = renews
			l.mu.Unlock()
		}
		_ = next.KeepTTL().Put(key, []byte("touched"), nil) // it fails if the copy is missing
	}
}

// writeOne writes the value in a cluster, or deletes the key.
func (l *linkTest) writeOne(ctx context.Context, r *rand.Rand, i int, key, value string) write {
	b := new(leveldb.Batch)
	var conditions []skiff.Condition
	if r.IntN(4) == 0 {
		value = ""
		b.Delete([]byte(key))
		conditions = append(conditions, skiff.IfPresent([]byte(key)))
	} else {
		b.Put([]byte(key), []byte(value))
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	w := write{value: value, begun: time.Now()}
	db := l.clusters[i].Client()
	if r.IntN(4) == 0 {
		db = db.WithTTL(24 * time.Hour) // it outlasts the test
	}
	_, err := db.WriteIf(ctx, b, conditions...)
	w.none = errors.Is(err, skiff.ErrConflict)
	w.end, w.known = time.Now(), err == nil || w.none
	if err == nil {
		l.writes[i]++
	}
	return w
}

// link runs the link between cluster i and the next cluster, and kills and restarts it at random
// times.
func (l *linkTest) link(ctx context.Context, i int) {
	r := rand.New(rand.NewPCG(l.clusters[i].Seed(), 2))
	for ctx.Err() == nil {
		// Not a deadline: a node reports its timeout a little before that; see protocol.WithDeadline.
		run, cancel := context.WithCancel(ctx)
		time.AfterFunc(time.Duration(r.IntN(8000))*time.Millisecond, cancel)

		err := link.Run(run, l.clusters[i].Client(), l.clusters[(i+1)%3].Client(), link.Options{Accept: true})
		if run.Err() == nil {
			l.t.Errorf("link %d ends: %v", i, err)
			cancel()
			return
		}
		cancel()
		l.runs[i]++
		if r.IntN(3) == 0 {
			time.Sleep(time.Duration(r.IntN(5000)) * time.Millisecond)
		}
	}
}

// checkShared checks that the last write won. The clusters' clocks agree within a second.
func (l *linkTest) checkShared(key, got string, writes []write) {
	var latest time.Time // latest possible time of the write that won
	for _, w := range writes {
		if w.value == got && (w.end.After(latest) || !w.known) {
			latest = w.end
			if !w.known {
				latest = latest.Add(time.Minute)
			}
		}
	}
	for _, w := range writes {
		if w.known && w.begun.After(latest.Add(time.Second)) {
			l.t.Errorf("%s is %q, and %q was written later, by %v", key, got, w.value, w.begun.Sub(latest))
			return
		}
	}
}

// sync makes all clusters equal. A change can need two rounds.
func (l *linkTest) sync(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for i := range 6 {
		require.NoError(l.t, link.Sync(ctx, l.clusters[i%3].Client(), l.clusters[(i+1)%3].Client(), link.Options{Accept: true}))
	}
}

func (l *linkTest) check(ctx context.Context) {
	var contents []map[string]string
	for _, c := range l.clusters {
		pairs := map[string]string{}
		it := c.Client().WithContext(ctx).NewIterator(nil, nil)
		for it.Next() {
			pairs[string(it.Key())] = string(it.Value())
		}
		it.Release()
		require.NoError(l.t, it.Error())
		contents = append(contents, pairs)
	}
	l.checkExpiries(ctx, contents[0])

	for i := range 3 {
		if !maps.Equal(contents[i], contents[(i+1)%3]) {
			for k := range contents[i] {
				if contents[i][k] != contents[(i+1)%3][k] {
					l.t.Logf("%s: %q and %q", k, contents[i][k], contents[(i+1)%3][k])
				}
			}
			l.t.Errorf("clusters %d and %d differ: %d and %d keys", i, (i+1)%3, len(contents[i]), len(contents[(i+1)%3]))
		}

		for key, want := range l.own[i] {
			if got := contents[0][key]; want != "?" && got != want && key[0] == 'o' {
				l.t.Errorf("%s is %q, and the last write was %q", key, got, want)
			}
		}
	}

	for key, writes := range l.shared {
		l.checkShared(key, contents[0][key], writes)
	}

	l.t.Logf("%v writes, %v runs of the links, %d keys", l.writes, l.runs, len(contents[0]))
}

// checkExpiries checks that each key has the same expiry in all clusters, and that only the renewed
// sessions remain.
func (l *linkTest) checkExpiries(ctx context.Context, content map[string]string) {
	for key, want := range l.sessions {
		if _, exists := content[key]; exists != want {
			l.t.Errorf("%s: exists is %t, want %t", key, exists, want)
		}
	}

	for key := range content {
		var expiries [3]skiff.Expiry
		for i, c := range l.clusters {
			expiries[i], _ = c.Client().Expiry(ctx, []byte(key)) // check reports a missing key
		}
		if expiries[0] != expiries[1] || expiries[0] != expiries[2] {
			l.t.Errorf("%s has the expiries %v, want equal ones", key, expiries)
		}
	}
}
