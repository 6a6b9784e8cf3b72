package link

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Version is one cluster's value of a key, or its deletion.
type Version struct {
	Value   []byte // nil if Deleted
	Deleted bool
	Time    time.Time // when it was written
	// Merged is set by a resolver that has combined both versions, so that neither counts as lost.
	Merged bool `json:"-"`
}

// Conflict is two concurrent versions of a key or group: neither writer had seen the other's.
type Conflict struct {
	Key   []byte
	Group bool // the values encode all keys of the group; choose one of them
	A, B  Version
}

// Resolver returns the version to keep: A, B or a new one. Several links can call it, repeatedly
// and concurrently, for one conflict. If the results differ, all clusters converge on one of them.
type Resolver func(ctx context.Context, c Conflict) (Version, error)

// Latest keeps the later version (last-writer-wins), but merges two counters or two sets; see [Add]
// and [AddTo]. It is the default.
func Latest(_ context.Context, c Conflict) (Version, error) {
	if merged := mergeCRDTs(c.A.Value, c.B.Value); merged != nil && !c.Group {
		return Version{Value: merged, Merged: true}, nil
	}
	return lastWriter(c), nil
}

func lastWriter(c Conflict) Version {
	if a, b := stateOf(c.A), stateOf(c.B); b.isLaterThan(&a.record) {
		return c.B
	}
	return c.A
}

// Greatest keeps the bytewise greater value. A deletion is less than any value.
func Greatest(_ context.Context, c Conflict) (Version, error) {
	if c.A.Deleted || !c.B.Deleted && string(c.B.Value) > string(c.A.Value) {
		return c.B, nil
	}
	return c.A, nil
}

func stateOf(v Version) state {
	return state{value: v.Value, Time: v.Time.UnixMicro(), Deleted: v.Deleted, Sum: hashOf(v.Value)}
}

func versionOf(s state) Version {
	return Version{Value: s.value, Deleted: s.Deleted, Time: time.UnixMicro(s.Time)}
}

const resolverTimeout = 10 * time.Second

// resolve calls Options.Resolve in a goroutine, so that a hang or a panic becomes an error.
func (l *link) resolve(ctx context.Context, c Conflict) (Version, error) {
	ctx, cancel := context.WithTimeout(ctx, resolverTimeout)
	defer cancel()

	// The resolver may modify its argument, even after the timeout. The link still needs the
	// original values, to decide which clusters must store the result.
	arg := c
	arg.Key, arg.A.Value, arg.B.Value = bytes.Clone(c.Key), bytes.Clone(c.A.Value), bytes.Clone(c.B.Value)

	var v Version
	done := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				done <- fmt.Errorf("the resolver panics for key %.100q: %v", c.Key, p)
			}
		}()
		var err error
		v, err = l.options.Resolve(ctx, arg)
		done <- err
	}()

	select {
	case err := <-done:
		if v.Deleted {
			v.Value = nil
		} else if v.Value == nil {
			v.Value = []byte{}
		}
		if err == nil && !c.Group && len(v.Value) > l.maxValueSize {
			return lastWriter(c), nil // the result is too large to store
		}
		return v, err
	case <-ctx.Done():
		return Version{}, fmt.Errorf("the resolver has not decided about key %.100q: %w", c.Key, errs.ContextCause(ctx))
	}
}
