// Package reopen repeats a read whose view was lost with a client's node, as in a rolling restart.
// It is for callers that have returned nothing yet, and so may start over on a newer snapshot.
package reopen

import (
	"errors"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// attempts covers a rolling restart of five nodes. It is finite because many callers have no
// deadline, and a read can lose each connection, for example if the network drops large packets.
const attempts = 6

// MayHelp reports whether err means that a view was lost, and that a new one can work. That is not
// so if the client has too many open views.
func MayHelp(err error) bool {
	return errors.Is(err, errs.ErrViewLost) && !errors.Is(err, errs.ErrRejected)
}

// Do calls read, which opens its own view, and calls it again if that view is lost.
func Do(read func() error) (err error) {
	for range attempts {
		if err = read(); !MayHelp(err) {
			break
		}
	}
	return err
}

// Value is [Do] for a read with a result.
func Value[T any](read func() (T, error)) (value T, err error) {
	err = Do(func() error {
		value, err = read()
		return err
	})
	return value, err
}

// Iterator opens an iterator, and makes its first move, such as iterator.Iterator.First. It retries
// with a new iterator if that move loses its view. The caller must release the result.
func Iterator(open func() iterator.Iterator, move func(iterator.Iterator) bool) (it iterator.Iterator) {
	_ = Do(func() error { // the iterator keeps its error
		if it != nil {
			it.Release()
		}
		it = open()
		move(it)
		return it.Error()
	})
	return it
}
