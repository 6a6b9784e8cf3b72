package clustertest

import (
	"context"
	"io"
	"reflect"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
)

// hungAfter is the time on a bubble's clock after which a call of a closed handle counts as hung.
// It is below the default RequestTimeout, so a call cannot pass by timing out.
const hungAfter = 5 * time.Second

// CallEachMethod calls each exported method of a closed handle, and fails the test if one panics or
// hangs. A write sets the key "k" to "k", or deletes it. samples are arguments for parameters whose
// zero value would not do, such as a *skiff.DB. The test must run in a bubble.
func CallEachMethod(t *testing.T, handle any, samples ...any) {
	t.Helper()
	closing, others := methodsOf(handle)

	// Releasing a view of a closed DB would hide the faults of its other methods, so that is last.
	for _, m := range slices.Concat(others, closing) {
		m.call(t, samples)
	}
}

// CallEachMethodDuring is [CallEachMethod] for an open handle that is safe for concurrent use.
// Each method has one call that has returned or is blocked when closeHandle starts, and one that
// races it.
func CallEachMethodDuring(t *testing.T, handle any, closeHandle func(), samples ...any) {
	t.Helper()
	var calls sync.WaitGroup
	defer calls.Wait()

	closing, others := methodsOf(handle)
	for _, m := range others {
		calls.Go(func() { m.call(t, samples) })
	}
	synctest.Wait()

	for _, m := range slices.Concat(others, closing) {
		calls.Go(func() { m.call(t, samples) })
	}
	closeHandle()
}

// boundMethod is a method with its receiver.
type boundMethod struct {
	name string
	fn   reflect.Value
}

func methodsOf(handle any) (closing, others []boundMethod) {
	for m, fn := range reflect.ValueOf(handle).Methods() {
		switch m.Name {
		case "SetReleaser": // goleveldb specifies that it panics after Release
		case "Close", "Stop", "Release", "Discard", "Commit":
			closing = append(closing, boundMethod{name: m.Name, fn: fn})
		default:
			others = append(others, boundMethod{name: m.Name, fn: fn})
		}
	}
	return closing, others
}

func (m boundMethod) call(t *testing.T, samples []any) {
	ctx, cancel := context.WithTimeout(context.Background(), hungAfter)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("%s panics: %v\n%s", m.name, p, debug.Stack())
		}
		if ctx.Err() != nil {
			t.Errorf("%s has blocked for at least %v, want it to return", m.name, hungAfter)
		}
	}()

	var arguments []reflect.Value
	for parameter := range m.fn.Type().Ins() {
		arguments = append(arguments, sampleArgument(ctx, parameter, samples))
	}
	if m.fn.Type().IsVariadic() {
		arguments = arguments[:len(arguments)-1]
	}

	for _, result := range m.fn.Call(arguments) {
		consume(result)
	}
}

// sampleArgument returns an argument with which a call would have an effect, or wait.
func sampleArgument(ctx context.Context, t reflect.Type, samples []any) reflect.Value {
	batch := new(leveldb.Batch)
	batch.Put([]byte("k"), []byte("k"))
	const futureVersion = uint64(1) << 60

	common := []any{ctx, "k", []byte("k"), batch, new(leveldb.DBStats), time.Minute, futureVersion, io.Discard}
	for _, sample := range slices.Concat(samples, common) {
		if reflect.TypeOf(sample).AssignableTo(t) {
			return reflect.ValueOf(sample)
		}
	}

	if t.Kind() != reflect.Func {
		return reflect.Zero(t)
	}
	return reflect.MakeFunc(t, func([]reflect.Value) (zeros []reflect.Value) {
		for result := range t.Outs() {
			zeros = append(zeros, reflect.Zero(result))
		}
		return zeros
	})
}

// consume reads a result that is a sequence or an iterator, and releases one that needs it.
func consume(result reflect.Value) {
	if result.IsZero() {
		return
	}
	if result.Type().CanSeq2() && result.Kind() == reflect.Func {
		for range result.Seq2() {
		}
	}

	switch r := result.Interface().(type) {
	case iterator.Iterator:
		for r.Next() {
		}
		r.Release()
	case interface{ Release() }:
		r.Release()
	case interface{ Discard() }:
		r.Discard()
	}
}
