package bulk_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/table"
)

// source returns the message at an offset. It blocks until that exists, or ctx is done.
type source func(ctx context.Context, offset int) (message string, err error)

// consume stores messages until shutdown is done. The next call resumes where it stopped, also after
// an error or a crash.
func consume(shutdown context.Context, db *skiff.DB, next source) error {
	consumerLock, err := lock.Take(shutdown, db, "consumer", lock.Options{})
	if err != nil {
		return err
	}
	defer consumerLock.Close(shutdown)
	db = db.While(consumerLock.Condition()) // a late batch of a crashed predecessor fails

	messages := table.New[int, string](db, "message/")
	checkpoints := table.New[string, int](db, "checkpoint/")
	offset, err := checkpoints.Get(shutdown, "messages")
	if err != nil && !errors.Is(err, skiff.ErrNotFound) {
		return err
	}

	// The lock's context outlives shutdown, so the queue is still committed. Without a quorum, the
	// lock expires, which bounds that wait.
	return bulk.Run(consumerLock.Context(), db, func(ctx context.Context, w *bulk.Writer) error {
		ctx, cancel := context.WithCancel(ctx) // done after a failed write, and on shutdown
		defer cancel()
		defer context.AfterFunc(shutdown, cancel)()

		for ; ; offset++ {
			message, err := next(ctx, offset)
			if shutdown.Err() != nil {
				return nil
			}
			if err != nil {
				return err
			}
			if err := messages.WithWriter(w).Put(offset, message); err != nil {
				return err
			}
			// The checkpoint follows its row. A failure between the two only repeats that row.
			if err := checkpoints.WithWriter(w).Put("messages", offset+1); err != nil {
				return err
			}
		}
	})
}

// A log consumer with a checkpoint. It is shut down and started again after each 1,000 messages.
func ExampleRun() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	node, err := skiff.New("/unix"+dir+"/node.sock", skiff.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Start(ctx); err != nil {
		log.Fatal(err)
	}
	defer node.Stop(context.Background())

	for _, end := range []int{1000, 2000} {
		shutdown, stop := context.WithCancel(ctx)
		err := consume(shutdown, node.DB(), func(_ context.Context, offset int) (string, error) {
			if offset%1000 == 0 && offset < end {
				fmt.Println("starting at", offset)
			}
			if offset == end {
				stop()
			}
			return fmt.Sprint("message ", offset), nil
		})
		stop()
		if err != nil {
			log.Fatal(err)
		}
	}

	fmt.Println(table.New[int, string](node.DB(), "message/").Count(ctx, table.Range[int]{}))
	// Output:
	// starting at 0
	// starting at 1000
	// 2000 <nil>
}
