package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
)

// These constants define a member's data and log before a measurement. Even a small key set is
// overwritten often enough to fill the log, so that the logs are similar at all sizes. The last
// writes are single puts, as in normal use, so that a restart finds a log of small entries in every
// system.
const (
	fillWrites = 300_000 // minimum; exceeds one segment of Skiff's log, see measureTransfer
	fillTail   = 20_000  // more entries than any of the systems keeps after a snapshot
)

const (
	fillBatch   = 100 // etcd's limit is 128
	fillWriters = 8
	tailWriters = 64
	fillValue   = 256
)

// fillKey returns a key of 16 bytes.
func fillKey(i int) []byte { return fmt.Appendf(nil, "key-%012d", i) }

// fill writes incompressible values to the given number of keys, and compacts the members' stores.
func (g *group) fill(c groupClient, keys int) error {
	batches := max(keys, fillWrites) / fillBatch
	err := inParallel(fillWriters, batches, func(r *rand.ChaCha8, n int) error {
		batchKeys, values := make([][]byte, fillBatch), make([][]byte, fillBatch)
		for i := range fillBatch {
			batchKeys[i], values[i] = fillKey((n*fillBatch+i)%keys), randomValue(r)
		}
		return c.batch(batchKeys, values)
	})
	if err == nil {
		err = writeSingly(c, keys, fillTail)
	}
	if err == nil {
		err = g.execAll("compact")
	}
	if err != nil {
		return fmt.Errorf("fill %d keys: %w", keys, err)
	}
	return nil
}

// writeSingly overwrites keys with single puts, from many goroutines.
func writeSingly(c groupClient, keys, writes int) error {
	return inParallel(tailWriters, writes, func(r *rand.ChaCha8, n int) error {
		ctx, cancel := memberContext()
		defer cancel()
		return c.put(ctx, fillKey(n%keys), randomValue(r))
	})
}

func randomValue(r *rand.ChaCha8) []byte {
	value := make([]byte, fillValue)
	_, _ = r.Read(value) // Read never fails
	return value
}

// inParallel calls do for each number below n, from several goroutines. Each goroutine has its own
// random source, and stops at its first error.
func inParallel(workers, n int, do func(r *rand.ChaCha8, i int) error) error {
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			r := rand.NewChaCha8([32]byte{byte(w)})
			for i := w; i < n && errs[w] == nil; i += workers {
				errs[w] = do(r, i)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
