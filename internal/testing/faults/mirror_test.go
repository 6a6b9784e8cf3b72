package faults_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// While both clusters suffer faults, a mirror's complete copy always equals the source at some
// version. The process that runs the mirror is killed repeatedly, the source retains little
// history, and operators make mistakes. By the target's clock, all deadlines have passed.
func TestMirrorUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed, duration := faults.Setup(t, 5*time.Second)
	synctest.Test(t, func(t *testing.T) {
		little := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 100, time.Second, 50
		})
		to := skifftest.New(t, 3, little, skifftest.WithSeed(seed+1))
		for _, i := range to.Members() {
			to.SetClock(i, 2*mirroredTTL)
		}
		time.Sleep(61 * time.Second) // the leader reads the clocks once a minute
		from := skifftest.New(t, 3, little, skifftest.WithSeed(seed))

		m := &mirrorTest{
			t:           t,
			from:        from,
			to:          to,
			reinstalled: skifftest.New(t, 1),
			source:      from.Client(),
			target:      to.Client(),
			staging:     skifftest.New(t, 1).Client(),
			compared:    make(chan struct{}),
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var all, mirrors sync.WaitGroup
		mirroring, stop := context.WithCancel(ctx)
		all.Go(func() { m.write(ctx) })
		all.Go(func() { m.watch(ctx) })
		mirrors.Go(func() { m.mirror(mirroring, rand.New(rand.NewPCG(from.Seed(), 0))) })

		shakeAll(t, duration, from, to)
		select {
		case <-m.compared:
		case <-time.After(5 * time.Minute): // check reports it
		}
		cancel()
		all.Wait()
		stop()
		mirrors.Wait()
		m.check(t.Context())
		if !t.Failed() {
			m.checkPromotion(t.Context(), rand.New(rand.NewPCG(to.Seed(), 0)))
		}
		if t.Failed() {
			for _, c := range []*skifftest.Cluster{from, to} {
				for _, i := range c.Members() {
					s := c.Node(i).Stats()
					t.Logf("%d: %s, term %d, leader %s, applied %d of %d, ready %t, %s",
						i, s.State, s.Term, s.Leader, s.AppliedIndex, s.LastIndex, s.Ready, s.WaitingFor)
				}
			}
		}
		t.Logf("%d transactions, %d runs of the mirror, %d mistakes, %d comparisons of its copy", m.written, m.runs, m.mistakes, m.seen)
	})
}

// mirrorTest holds the clusters of the test. The source's whole content is a function of the number
// of transactions so far.
type mirrorTest struct {
	t              *testing.T
	from, to       *skifftest.Cluster
	source, target *skiff.DB
	staging        *skiff.DB          // occasionally receives a copy of the source
	reinstalled    *skifftest.Cluster // plays the source after a reinstall; empty

	written, runs, mistakes, seen int
	compared                      chan struct{} // closed after the first comparison
}

const (
	mirroredKeys = 200
	mirrorInto   = "copy/"
	countKey     = "a-count"
	mirroredTTL  = 30 * 24 * time.Hour // longer than any run, so that only transactions change the source
)

// mirroredValue is a key's value, and whether it has a TTL.
type mirroredValue struct {
	text    string
	expires bool
}

// ttlChoice is what a put does with the TTL of its key.
type ttlChoice int

const (
	removeTTL ttlChoice = iota
	setTTL
	keepTTL // an absent key becomes permanent
	ttlChoices
)

// transact calls do with each change that a transaction makes; an empty value deletes the key.
func transact(number int, do func(key, value string, ttl ttlChoice)) {
	r := rand.New(rand.NewPCG(uint64(number), 1))
	if number%100 == 0 { // a client deletes everything
		for key := range mirroredKeys {
			do(fmt.Sprint("key-", key), "", removeTTL)
		}
	}
	for _, key := range r.Perm(mirroredKeys)[:1+r.IntN(5)] {
		value := ""
		if r.IntN(4) > 0 {
			value = fmt.Sprint(number, "/", r.IntN(10))
		}
		do(fmt.Sprint("key-", key), value, ttlChoice(r.IntN(int(ttlChoices))))
	}
	do(countKey, fmt.Sprint(number), removeTTL)
}

// nextTransaction makes the changes of the transaction that follows the stored count.
func (m *mirrorTest) nextTransaction(tx *skiff.Tx) error {
	value, err := tx.Get([]byte(countKey))
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return err
	}

	n, _ := strconv.Atoi(string(value))
	err = nil
	transact(n+1, func(key, value string, ttl ttlChoice) {
		if err == nil {
			err = m.change(tx, []byte(key), []byte(value), ttl)
		}
	})
	return err
}

// change makes one change of a transaction.
func (m *mirrorTest) change(tx *skiff.Tx, key, value []byte, ttl ttlChoice) error {
	if len(value) == 0 {
		return tx.Delete(key)
	}

	db := m.source.WithoutTTL()
	switch ttl {
	case setTTL:
		db = db.WithTTL(mirroredTTL)
	case keepTTL:
		if exists, err := tx.Has(key); err != nil {
			return err
		} else if exists {
			db = db.KeepTTL()
		}
	}

	tx, err := tx.WithDB(db)
	if err != nil {
		return err
	}
	return tx.Put(key, value)
}

// write runs transactions until ctx is canceled.
func (m *mirrorTest) write(ctx context.Context) {
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		_ = m.source.Update(limited, m.nextTransaction) // the count reveals an unknown outcome
		cancel()
		time.Sleep(5 * time.Millisecond)
	}
}

// mirror runs the mirror alternately in a standalone process, which is killed after a random time,
// and on the target's nodes.
func (m *mirrorTest) mirror(ctx context.Context, r *rand.Rand) {
	o := mirror.Options{Into: []byte(mirrorInto)}
	for begun, first := time.Now(), r.IntN(4); ctx.Err() == nil; {
		second := r.IntN(4) == 0 && m.clone(ctx)
		if (first+int(time.Since(begun)/(20*time.Second)))%4 == 0 {
			m.runStored(ctx, time.Duration(r.IntN(20_000))*time.Millisecond, second)
			continue
		}

		run, cancel := context.WithTimeout(ctx, time.Duration(r.IntN(3000))*time.Millisecond)
		var mistake sync.WaitGroup
		if second {
			mistake.Go(func() { m.mirrorSecondSource(run) })
		}
		err := mirror.Run(run, m.source, mirror.Cluster(m.target), o)
		if second && errors.Is(err, mirror.ErrTakenOver) {
			m.t.Error("a second source interrupts the mirror of the first one")
		}
		cancel()
		mistake.Wait()
		m.runs++

		o = afterRefusal(o, err)

		if r.IntN(10) == 0 {
			m.mirrorEmptySource(ctx)
		}
		if r.IntN(4) == 0 { // long enough for the source to truncate its history
			time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
		}
	}
}

// afterRefusal returns the options with which an operator continues after a run's error. The source
// may have deleted many keys, or another source may have been mirrored.
func afterRefusal(o mirror.Options, err error) mirror.Options {
	o.OnDifference = mirror.Stop
	if errors.As(err, new(*mirror.DifferenceError)) {
		o.OnDifference = mirror.Replace
	}
	if repeated, ok := errors.AsType[*mirror.RepeatedChoiceError](err); ok {
		o.Accept = repeated.State
	}
	return o
}

// clone copies the source to the staging cluster, provided that the target has a complete copy. It
// reports whether it succeeded.
func (m *mirrorTest) clone(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, copying, err := m.copied(ctx)
	return err == nil && !copying &&
		mirror.Run(ctx, m.source, mirror.Cluster(m.staging), mirror.Options{Once: true, MaxDeleted: 1}) == nil
}

// mirrorSecondSource mirrors the staging cluster into the same range by mistake, while the mirror of the source runs.
func (m *mirrorTest) mirrorSecondSource(ctx context.Context) {
	m.mistakes++
	for ctx.Err() == nil {
		if err := mirror.Run(ctx, m.staging, mirror.Cluster(m.target), mirror.Options{Into: []byte(mirrorInto)}); err == nil {
			m.t.Error("a second source is mirrored")
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// mirrorEmptySource runs the mirror against a reinstalled, empty source. The mirror must refuse to
// empty the copy.
func (m *mirrorTest) mirrorEmptySource(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if _, copying, err := m.copied(ctx); err != nil || copying {
		return
	}
	m.mistakes++
	if err := mirror.Run(ctx, m.reinstalled.Client(), mirror.Cluster(m.target),
		mirror.Options{Into: []byte(mirrorInto), Once: true}); err == nil {
		m.t.Error("an empty source has emptied the copy")
	}
}

// watch repeatedly compares the copy with the source's content after the same number of
// transactions.
func (m *mirrorTest) watch(ctx context.Context) {
	count, want := 0, map[string]mirroredValue{}
	for ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond)
		got, copying, err := m.copied(ctx)
		if err != nil || copying {
			continue
		}

		n, _ := strconv.Atoi(got[countKey].text)
		if n < count {
			m.t.Errorf("the copy goes back from transaction %d to %d", count, n)
			return
		}

		for count < n {
			count++
			transact(count, func(key, value string, ttl ttlChoice) {
				if value == "" {
					delete(want, key)
				} else {
					want[key] = mirroredValue{text: value, expires: ttl == setTTL || ttl == keepTTL && want[key].expires}
				}
			})
		}

		if !maps.Equal(got, want) {
			m.t.Errorf("the copy is not the source after transaction %d: it has %d keys, want %d", n, len(got), len(want))
			return
		}

		if m.seen++; m.seen == 1 {
			close(m.compared)
		}
	}
}

// copied returns a snapshot of the copy, and whether the copy is incomplete.
func (m *mirrorTest) copied(ctx context.Context) (pairs map[string]mirroredValue, copying bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for range 2 { // a repair may start while the pairs are read
		statuses, err := mirror.Statuses(ctx, mirror.Cluster(m.target))
		if err != nil || len(statuses) == 0 || statuses[0].Copying {
			return nil, true, err
		}
		if pairs != nil {
			return pairs, false, nil
		}

		pairs = map[string]mirroredValue{}
		it := m.target.WithContext(ctx).NewIterator(nil, nil)
		for it.Next() {
			expires := records.ExpiryAt(it) != skiff.ExpiryNone
			pairs[string(it.Key()[len(mirrorInto):])] = mirroredValue{text: string(it.Value()), expires: expires}
		}
		it.Release()
		if err := it.Error(); err != nil {
			return nil, false, err
		}
	}
	return pairs, false, nil
}

// check lets the mirror catch up, and compares everything.
func (m *mirrorTest) check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	// A canceled transaction could still commit after the mirror's last run. Once this one has changed
	// the count, it can only conflict.
	require.NoError(m.t, m.source.Update(ctx, m.nextTransaction))

	o := mirror.Options{Into: []byte(mirrorInto), Once: true}
	err := mirror.Run(ctx, m.source, mirror.Cluster(m.target), o)
	for try := 0; try < 2 && errors.As(err, new(*mirror.DifferenceError)); try++ { // Replace, then Accept
		o = afterRefusal(o, err)
		err = mirror.Run(ctx, m.source, mirror.Cluster(m.target), o)
	}

	var r *mirror.Report
	if err == nil {
		r, err = mirror.Verify(ctx, m.source, mirror.Cluster(m.target), o)
	}
	if err != nil || r.Wrong+r.Extra+r.Changing > 0 {
		m.t.Errorf("in the end the copy differs: %+v, %v", r, err)
		return
	}

	if _, err := mirror.Verify(ctx, m.reinstalled.Client(), mirror.Cluster(m.target), o); !errors.Is(err, mirror.ErrRestored) {
		m.t.Errorf("compared with another source: got %v, want ErrRestored", err)
	}

	if all, err := mirror.Statuses(ctx, mirror.Cluster(m.target)); err != nil || len(all) != 1 || all[0].Stopped.IsZero() {
		m.t.Errorf("nobody runs the mirror, and its status is %+v, %v, want one stopped mirror", all, err)
	}

	value, err := m.source.WithContext(ctx).Get([]byte(countKey), nil)
	if m.written, _ = strconv.Atoi(string(value)); err != nil || m.written <= 1 || m.seen == 0 {
		m.t.Errorf("%d transactions, %d comparisons, %v, want more than 1 transaction and at least 1 comparison",
			m.written, m.seen, err)
	}
}

// checkPromotion promotes the copy while the target suffers faults, and the promoting process is killed
// repeatedly. The permanent keys must remain, and all others must be gone.
func (m *mirrorTest) checkPromotion(ctx context.Context, r *rand.Rand) {
	want, _, err := m.copied(ctx)
	require.NoError(m.t, err)

	// A new member has the right time, so the TTLs must be short enough to end by either clock.
	expiring := new(leveldb.Batch)
	for key, v := range want {
		if v.expires {
			expiring.Put([]byte(key), []byte(v.text))
			delete(want, key)
		}
	}
	require.NoError(m.t, m.source.WithContext(ctx).WithTTL(time.Minute).Write(expiring, nil))
	o := mirror.Options{Into: []byte(mirrorInto), Once: true, MaxDeleted: 1}
	require.NoError(m.t, mirror.Run(ctx, m.source, mirror.Cluster(m.target), o))

	promote := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return mirror.Promote(ctx, mirror.Cluster(m.target), []byte(mirrorInto), false)
	}

	const shakeTime = 3 * time.Second
	var operator sync.WaitGroup
	operator.Go(func() {
		for begun := time.Now(); time.Since(begun) < shakeTime; time.Sleep(200 * time.Millisecond) {
			if promote(time.Duration(r.IntN(200))*time.Millisecond) == nil {
				return
			}
		}
	})
	shakeAll(m.t, shakeTime, m.to)
	operator.Wait()
	require.NoError(m.t, promote(5*time.Minute))

	// A killed promotion can leave keys to a lease of a minute, which an election extends.
	var got map[string]mirroredValue
	for begun := time.Now(); time.Since(begun) < 5*time.Minute; time.Sleep(5 * time.Second) {
		if got, _, err = m.copied(ctx); err == nil && maps.Equal(got, want) {
			return
		}
	}
	m.t.Errorf("the promoted copy has %v, %v, want %v", got, err, want)
}
