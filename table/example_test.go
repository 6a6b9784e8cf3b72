package table_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

type Order struct {
	Customer string `json:"customer"`
	Item     string `json:"item"`
}

func Example() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	orders := table.New[uint64, Order](db, "order/")
	check(orders.Put(ctx, 7, Order{Customer: "Ada", Item: "gear"}))
	check(orders.Insert(ctx, 10, Order{Customer: "Grace", Item: "relay"}))

	err := orders.Insert(ctx, 7, Order{Customer: "Alan"})
	fmt.Println("taken:", errors.Is(err, skiff.ErrConflict))
	_, err = orders.Get(ctx, 8)
	fmt.Println("missing:", errors.Is(err, skiff.ErrNotFound))

	for row, err := range orders.Scan(ctx, table.Range[uint64]{From: new(uint64(5)), Reverse: true}) {
		check(err)
		fmt.Println(row.Key, row.Value.Customer)
	}

	stored, err := db.Get([]byte("order/00000000000000000007"), nil)
	check(err)
	fmt.Printf("%s\n", stored)
	// Output:
	// taken: true
	// missing: true
	// 10 Grace
	// 7 Ada
	// {"customer":"Ada","item":"gear"}
}

func ExampleTable_Update() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	hits := table.New[string, int64](db, "hits/")
	for range 2 {
		n, err := hits.Update(ctx, "home", func(n int64, found bool) (int64, error) { return n + 1, nil })
		check(err)
		fmt.Println(n)
	}
	// Output:
	// 1
	// 2
}

// A reference count: the last release deletes the row.
func ExampleTable_Update_remove() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	refs := table.New[string, int](db, "refs/")
	check(refs.Put(ctx, "logo", 2))
	for range 3 {
		fmt.Println(refs.Update(ctx, "logo", func(n int, found bool) (int, error) {
			switch {
			case !found:
				return 0, table.Keep // Update returns the current value, here 0
			case n == 1:
				return 0, table.Remove // Update returns the zero value
			}
			return n - 1, nil
		}))
	}
	fmt.Println(refs.Has(ctx, "logo"))
	// Output:
	// 1 <nil>
	// 0 <nil>
	// 0 <nil>
	// false <nil>
}

// A rate limiter permits two requests per user and minute. Each increment restarts the TTL, so the
// counter of a busy user would never expire. The time window is therefore part of the key, and the
// TTL only cleans up old windows.
func ExampleTable_Update_rateLimiter() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	requests := table.New[string, int](db.WithTTL(2*time.Minute), "rate/") // create it once
	allow := func(user string, now time.Time) (bool, error) {
		window := now.UTC().Format("2006-01-02T15:04")
		n, err := requests.Update(ctx, user+"/"+window, func(n int, _ bool) (int, error) { return n + 1, nil })
		return err == nil && n <= 2, err
	}

	now := time.Now()
	for range 3 {
		fmt.Println(allow("ada", now))
	}
	// Output:
	// true <nil>
	// true <nil>
	// false <nil>
}

func ExampleTable_PutAll() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	countries := table.New[string, string](db, "country/")
	fmt.Println(countries.PutAll(ctx, maps.All(map[string]string{"fr": "France", "no": "Norway"})))
	// Output: 2 <nil>
}

// Each table keeps its own lifetime: the session expires, and the user does not.
func ExampleTable_WithTx() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	logins := table.New[string, int](db, "logins/")
	sessions := table.New[string, string](db.WithTTL(time.Hour), "session/")

	check(db.Update(ctx, func(tx *skiff.Tx) error {
		n, err := logins.WithTx(tx).Get("ada")
		if err != nil && !errors.Is(err, skiff.ErrNotFound) {
			return err
		}
		if err := sessions.WithTx(tx).Insert("f3a9", "ada"); err != nil {
			return err
		}
		return logins.WithTx(tx).Put("ada", n+1)
	}))

	fmt.Println(sessions.Get(ctx, "f3a9"))
	fmt.Println(logins.Get(ctx, "ada"))
	// Output:
	// ada <nil>
	// 1 <nil>
}

func ExampleTable_Watch() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	stock := table.New[string, int](db, "stock/")
	check(stock.Put(ctx, "gear", 3))

	for change, err := range stock.Watch(ctx, skiff.WithState()) {
		check(err)
		switch change.Kind {
		case table.Put:
			fmt.Println(change.Key, "is", change.Value)
		case table.Progress: // the snapshot is complete
			check(stock.Delete(ctx, "gear"))
		case table.Delete:
			fmt.Println(change.Key, "is gone")
			return
		}
	}
	// Output:
	// gear is 3
	// gear is gone
}

// A loop keeps a map in sync with a table, also across gaps in the history.
func ExampleTable_Watch_resync() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	stock := table.New[string, int](db, "stock/")
	check(stock.Put(ctx, "gear", 3))

	local := map[string]int{}
	for change, err := range stock.Watch(ctx, skiff.WithResync()) {
		check(err)
		switch change.Kind {
		case table.Put:
			local[change.Key] = change.Value
		case table.Delete:
			delete(local, change.Key)
		case table.Reset: // a snapshot of the table follows
			clear(local)
		case table.Progress: // the snapshot is complete; a real program keeps watching
			fmt.Println(local)
			return
		}
	}
	// Output: map[gear:3]
}

// A Pair keeps the rows of one customer together.
func ExamplePair() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	type customerOrder = table.Pair[string, uint64]
	items := table.New[customerOrder, string](db, "item/")
	check(items.Put(ctx, customerOrder{First: "Ada", Second: 10}, "crank"))
	check(items.Put(ctx, customerOrder{First: "Ada", Second: 9}, "gear"))
	check(items.Put(ctx, customerOrder{First: "Adam", Second: 11}, "lever"))

	for row, err := range items.Scan(ctx, table.PairRange[string, uint64]("Ada")) {
		check(err)
		fmt.Println(row.Key.Second, row.Value)
	}
	// Output:
	// 9 gear
	// 10 crank
}

func ExampleOpenUnique() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	type User struct{ Email string }
	users := table.New[uint64, User](db, "user/")
	byEmail, err := table.OpenUnique(ctx, users, "email", func(_ uint64, u User) []string { return []string{u.Email} })
	check(err)

	check(users.Put(ctx, 1, User{Email: "ada@example.com"}))
	fmt.Println(users.Put(ctx, 2, User{Email: "ada@example.com"}))

	row, err := byEmail.Get(ctx, "ada@example.com")
	check(err)
	fmt.Println(row.Key)
	// Output:
	// table: index "email": key "ada@example.com" belongs to both row "1" and row "2"
	// 1
}

// openDB starts a single node in memory.
func openDB(ctx context.Context) (db *skiff.DB, stop func()) {
	dir, err := os.MkdirTemp("", "skiff")
	check(err)

	node, err := skiff.New("/unix"+dir+"/node.sock", skiff.Options{InMemory: true})
	check(err)
	check(node.Start(ctx))
	return node.DB(), func() { check(errors.Join(node.Stop(ctx), os.RemoveAll(dir))) }
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
