package table_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// release is a version of a program whose index changes.
type release struct {
	opens []string
	reads string
}

var functionOfIndex = map[string]func(int, account) []string{
	"old": nameOf,
	"new": func(_ int, u account) []string { return []string{strings.ToLower(u.Name)} },
}

// signUpInterval is how often all processes of a deployment race for a new name.
const signUpInterval = 50 * time.Millisecond

// deployment is two processes, each with a client of its own.
type deployment struct {
	t       *testing.T
	cluster *skifftest.Cluster
	start   time.Time
	stop    [2]func()
	refused atomic.Int64
}

// The manual's four steps, each with a rollback, and then again.
func TestChangeOfAnIndexInRollingDeploys(t *testing.T) {
	testmode.OnlyFull(t)
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		d := &deployment{t: t, cluster: c, start: time.Now(), stop: [2]func(){func() {}, func() {}}}
		steps := []release{
			{opens: []string{"old"}, reads: "old"},
			{opens: []string{"old", "new"}, reads: "old"},
			{opens: []string{"old", "new"}, reads: "new"},
			{opens: []string{"new"}, reads: "new"},
		}

		d.roll(steps[0])
		for i := 1; i < len(steps); i++ {
			d.roll(steps[i], steps[i-1], steps[i])
		}
		rows := lastingAccounts(c.DB(0))
		require.NoError(t, table.DropIndex(t.Context(), rows, "old"))
		d.roll(steps[2], steps[3])
		d.stop[0]()
		d.stop[1]()

		owners := map[string]int{}
		for _, row := range must(collect(rows.Scan(t.Context(), table.Range[int]{})))(t) {
			if other, taken := owners[row.Value.Name]; taken {
				t.Errorf("rows %d and %d have the name %q", other, row.Key, row.Value.Name)
			}
			owners[row.Value.Name] = row.Key
		}
		if len(owners) < 100 || d.refused.Load() < 100 {
			t.Errorf("got %d names and %d refusals, want over 100 of each", len(owners), d.refused.Load())
		}
	})
}

// roll replaces the processes one by one, for each release in turn.
func (d *deployment) roll(releases ...release) {
	for _, r := range releases {
		for slot := range d.stop {
			d.stop[slot]()
			d.stop[slot] = d.startProcess(slot, r)
			time.Sleep(10 * signUpInterval)
		}
	}
}

func (d *deployment) startProcess(slot int, r release) (stop func()) {
	t, options := d.t, skiff.DialOptions{Transport: d.cluster.Transport(fmt.Sprint("app", slot))}
	db := must(skiff.Dial(t.Context(), []string{d.cluster.Address(0)}, options))(t)
	indexes := map[string]*accountIndex{}
	for _, name := range r.opens {
		indexes[name] = must(table.OpenUnique(t.Context(), lastingAccounts(db), name, functionOfIndex[name]))(t)
	}

	var stopped atomic.Bool
	var worker sync.WaitGroup
	worker.Go(func() {
		for !stopped.Load() {
			time.Sleep(signUpInterval - time.Since(d.start)%signUpInterval)
			d.serve(db, indexes[r.reads], slot)
		}
	})
	return func() {
		stopped.Store(true)
		worker.Wait()
		require.NoError(t, db.Close())
	}
}

// serve signs up under the current name, and changes its owner in a transaction that reads the index.
func (d *deployment) serve(db *skiff.DB, index *accountIndex, slot int) {
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
	defer cancel()
	round := int(time.Since(d.start) / signUpInterval)
	name := fmt.Sprint("user", round)

	err := lastingAccounts(db).Insert(ctx, 2*round+slot, account{Name: name})
	if errors.As(err, new(*table.DuplicateError)) {
		d.refused.Add(1)
	} else if err != nil {
		d.t.Errorf("sign-up of %s: %v", name, err)
	}

	err = db.Update(ctx, func(tx *skiff.Tx) error {
		row, err := index.WithTx(tx).Get(name)
		if err != nil {
			return err
		}
		row.Value.Tags = append(row.Value.Tags, "seen")
		return lastingAccounts(db).WithTx(tx).Put(row.Key, row.Value)
	})
	if err != nil {
		d.t.Errorf("transaction for %s: %v", name, err)
	}
}
