//go:build unix

package table_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

var indexRows = flag.Int("index.rows", 10_000, "the `number` of rows in each table of BenchmarkIndex")

type employee struct{ Name, Team, Note string }

// employeeOf returns a version of a row. Ten rows share a team.
func employeeOf(id, version int) employee {
	return employee{
		Name: fmt.Sprint("name ", id, " ", version),
		Team: fmt.Sprint("team ", id/10, " ", version),
		Note: "some forty bytes of text, as in most rows",
	}
}

func employees(count int) func(func(int, employee) bool) {
	return func(yield func(int, employee) bool) {
		for id := 0; id < count && yield(id, employeeOf(id, 0)); id++ {
		}
	}
}

func employeeName(_ int, e employee) []string { return []string{e.Name} }
func employeeTeam(_ int, e employee) []string { return []string{e.Team} }

type teamRow = table.Pair[string, int]

// indexRivals has a plain and a unique index, each once built in and once as a second table.
type indexRivals struct {
	db                        *skiff.DB
	plain, unique             *table.Table[int, employee]
	byTeam, byName            *table.Index[string, int, employee]
	plainByHand, uniqueByHand *table.Table[int, employee]
	teams                     *table.Table[teamRow, struct{}]
	names                     *table.Table[string, int]
}

func openRivals(t testing.TB, db *skiff.DB) *indexRivals {
	r := &indexRivals{
		db:           db,
		plain:        table.New[int, employee](db, "plain/"),
		unique:       table.New[int, employee](db, "unique/"),
		plainByHand:  table.New[int, employee](db, "plain-by-hand/"),
		uniqueByHand: table.New[int, employee](db, "unique-by-hand/"),
		teams:        table.New[teamRow, struct{}](db, "team/"),
		names:        table.New[string, int](db, "name/"),
	}
	r.byTeam = must(table.OpenIndex(t.Context(), r.plain, "team", employeeTeam))(t)
	r.byName = must(table.OpenUnique(t.Context(), r.unique, "name", employeeName))(t)
	return r
}

func (r *indexRivals) fill(t testing.TB, count int) {
	for _, rows := range []*table.Table[int, employee]{r.plain, r.unique, r.plainByHand, r.uniqueByHand} {
		must(rows.PutAll(t.Context(), employees(count)))(t)
	}
	must(r.teams.PutAll(t.Context(), func(yield func(teamRow, struct{}) bool) {
		employees(count)(func(id int, e employee) bool { return yield(teamRow{First: e.Team, Second: id}, struct{}{}) })
	}))(t)
	must(r.names.PutAll(t.Context(), func(yield func(string, int) bool) {
		employees(count)(func(id int, e employee) bool { return yield(e.Name, id) })
	}))(t)
}

// rivalCall is one operation in both forms. Reads ask for version 0 of a row, and writes store e.
type rivalCall struct {
	name            string
	trips           int // of indexed, on a client
	indexed, byHand func(ctx context.Context, id int, e employee) error
}

func (r *indexRivals) calls() []rivalCall {
	get := func(ctx context.Context, id int, _ employee) error {
		return errorOf(r.byName.Get(ctx, employeeOf(id, 0).Name))
	}
	scan := func(ctx context.Context, id int, _ employee) error {
		return errorOf(collect(r.byTeam.Scan(ctx, table.Equal(employeeOf(id, 0).Team))))
	}
	return []rivalCall{
		{name: "unique get", trips: 2, indexed: get, byHand: r.getByHand},
		{name: "scan of 10", trips: 2, indexed: scan, byHand: r.scanByHand},
		{name: "put", trips: 1, indexed: r.plain.Put, byHand: r.putByHand},
		{name: "unique put", trips: 2, indexed: r.unique.Put, byHand: r.putUniqueByHand},
	}
}

func (r *indexRivals) getByHand(ctx context.Context, id int, _ employee) error {
	return r.db.View(ctx, func(tx *skiff.Tx) error {
		found, err := r.names.WithTx(tx).Get(employeeOf(id, 0).Name)
		if err != nil {
			return err
		}
		return errorOf(r.uniqueByHand.WithTx(tx).Get(found))
	})
}

func (r *indexRivals) scanByHand(ctx context.Context, id int, _ employee) error {
	return r.db.View(ctx, func(tx *skiff.Tx) error {
		var ids []int
		for row, err := range r.teams.WithTx(tx).Scan(table.PairRange[string, int](employeeOf(id, 0).Team)) {
			if err != nil {
				return err
			}
			ids = append(ids, row.Key.Second)
		}
		return errorOf(r.plainByHand.WithTx(tx).GetMany(ids...))
	})
}

func (r *indexRivals) putByHand(ctx context.Context, id int, e employee) error {
	return r.db.Update(ctx, func(tx *skiff.Tx) error {
		old, err := r.plainByHand.WithTx(tx).Get(id)
		return errors.Join(err,
			r.teams.WithTx(tx).Delete(teamRow{First: old.Team, Second: id}),
			r.teams.WithTx(tx).Put(teamRow{First: e.Team, Second: id}, struct{}{}),
			r.plainByHand.WithTx(tx).Put(id, e))
	})
}

func (r *indexRivals) putUniqueByHand(ctx context.Context, id int, e employee) error {
	return r.db.Update(ctx, func(tx *skiff.Tx) error {
		old, err := r.uniqueByHand.WithTx(tx).Get(id)
		return errors.Join(err,
			r.names.WithTx(tx).Delete(old.Name),
			r.names.WithTx(tx).Insert(e.Name, id),
			r.uniqueByHand.WithTx(tx).Put(id, e))
	})
}

func TestIndexRoundTrips(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, r := t.Context(), openRivals(t, c.Client())
		r.fill(t, 20)
		trips := func(call func() error) int {
			start := time.Now()
			require.NoError(t, call())
			return int((time.Since(start) + delay) / (2 * delay))
		}

		for _, call := range r.calls() {
			indexed := trips(func() error { return call.indexed(ctx, 1, employeeOf(1, 1)) })
			byHand := trips(func() error { return call.byHand(ctx, 1, employeeOf(1, 1)) })
			if t.Logf("%s: %d, by hand %d", call.name, indexed, byHand); indexed != call.trips || indexed > byHand {
				t.Errorf("%s takes %d round trips, and %d by hand; want %d", call.name, indexed, byHand, call.trips)
			}
		}

		equal(t, "round trips of an Update that keeps its unique key", trips(func() error {
			return errorOf(r.unique.Update(ctx, 2, func(e employee, _ bool) (employee, error) { return e, nil }))
		}), 2)
		if got := trips(func() error { return errorOf(r.unique.PutAll(ctx, employees(table.BatchRows))) }); got > 4 {
			t.Errorf("PutAll of one batch takes %d round trips, want at most 4", got)
		}
	})
}

// benchNode starts a node on dir, and returns its handle or that of a client.
func benchNode(b *testing.B, dir, address string, dial bool) (db *skiff.DB, stop func()) {
	node := must(skiff.New(address, skiff.Options{Dir: dir}))(b)
	require.NoError(b, errors.Join(node.Start(b.Context()), node.WaitReady(b.Context())))
	db = node.DB()
	if dial {
		db = must(skiff.Dial(b.Context(), []string{address}, skiff.DialOptions{}))(b)
	}
	return db, func() { require.NoError(b, errors.Join(db.Close(), node.Stop(context.Background()))) }
}

// cpuTime returns the CPU time of the process, which has both the client and the node.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// measureCPU runs a benchmark, and reports its CPU time for each unit of work. A call does units of them.
func measureCPU(b *testing.B, units int, call func() error) {
	start := cpuTime()
	for b.Loop() {
		require.NoError(b, call())
	}
	b.ReportMetric(float64((cpuTime()-start).Microseconds())/float64(b.N*units), "cpu-µs/row")
}

// evictFiles removes the files of a stopped node from the kernel's page cache, on Linux.
func evictFiles(b *testing.B, dir string) {
	require.NoError(b, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		datadir.DropCache(path)
		return err
	}))
}

// BenchmarkIndex compares indexes with second tables that the program maintains. A cold case starts
// with a restarted node whose files are not in the page cache. The warm case repeats its rows. Fix the
// number of iterations, as in -benchtime 2000x -index.rows 1000000.
func BenchmarkIndex(b *testing.B) {
	for _, via := range []string{"embedded", "Dial"} {
		b.Run(via, func(b *testing.B) {
			dir, address := b.TempDir(), "/unix"+filepath.Join(testmode.SocketDir(b), "node")
			db, stop := benchNode(b, dir, address, false /* dial */)
			defer func() { stop() }()
			r := openRivals(b, db)
			r.fill(b, *indexRows)

			// Otherwise the first cases would pay for the compactions of the fill.
			require.NoError(b, db.CompactRange(util.Range{}))
			require.NoError(b, db.Extension(keyspace.IndexExtension).CompactRange(util.Range{}))

			version := 0
			for i, call := range r.calls() {
				for _, form := range []string{"indexed", "by hand"} {
					stop()
					evictFiles(b, dir)
					db, stop = benchNode(b, dir, address, via == "Dial")
					reopened := openRivals(b, db).calls()[i]
					do := reopened.indexed
					if form == "by hand" {
						do = reopened.byHand
					}

					for _, caches := range []string{"cold", "warm"} {
						b.Run(call.name+"/"+form+"/"+caches, func(b *testing.B) {
							id := 0
							measureCPU(b, 1, func() error {
								id, version = (id+7919)%*indexRows, version+1
								return do(b.Context(), id, employeeOf(id, version))
							})
						})
					}
				}
			}
		})
	}
}

// BenchmarkIndexBuild compares the build of an index with a PutAll of its rows. Use -benchtime 1x.
func BenchmarkIndexBuild(b *testing.B) {
	for _, via := range []string{"embedded", "Dial"} {
		db, stop := benchNode(b, b.TempDir(), "/unix"+filepath.Join(testmode.SocketDir(b), "node"), via == "Dial")
		var rows *table.Table[int, employee]
		count := 0
		fill := func() error {
			count++
			rows = table.New[int, employee](db, fmt.Sprint(count, "/"))
			return errorOf(rows.PutAll(b.Context(), employees(*indexRows)))
		}
		b.Run(via+"/PutAll", func(b *testing.B) { measureCPU(b, *indexRows, fill) })

		require.NoError(b, fill())
		b.Run(via+"/OpenIndex", func(b *testing.B) {
			measureCPU(b, *indexRows, func() error {
				count++
				return errorOf(table.OpenIndex(b.Context(), rows, fmt.Sprint(count), employeeTeam))
			})
		})
		b.Run(via+"/OpenUnique", func(b *testing.B) {
			measureCPU(b, *indexRows, func() error {
				count++
				return errorOf(table.OpenUnique(b.Context(), rows, fmt.Sprint(count), employeeName))
			})
		})
		stop()
	}
}
