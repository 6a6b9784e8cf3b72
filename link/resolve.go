package link

import (
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Version is what one cluster has under a key.
type Version struct {
	Value   []byte // nil if Deleted
	Deleted bool
	Time    time.Time // when it was written
	// Merged can be set by a resolver: the version has what both others say, and none of them is lost.
	Merged bool `json:"-"`
}

// Conflict is two versions of a key, or of a group, that were written without knowledge of each other.
type Conflict struct {
	Key   []byte
	Group bool // the values have all pairs of the group; choose one of them
	A, B  Version
}

// Resolver returns what to keep after a conflict: A, B or something else. It may be called again for a conflict, and
// in several clusters at the same time. If they decide differently, all keep the same one of the verdicts.
type Resolver func(ctx context.Context, c Conflict) (Version, error)

// Latest keeps the later version. It is the default.
func Latest(_ context.Context, c Conflict) (Version, error) {
	if a, b := stateOf(c.A), stateOf(c.B); b.later(&a.record) {
		return c.B, nil
	}
	return c.A, nil
}

// Greatest keeps the greater value, in the order of bytes. A deletion is less than any value.
func Greatest(_ context.Context, c Conflict) (Version, error) {
	if c.A.Deleted || !c.B.Deleted && string(c.B.Value) > string(c.A.Value) {
		return c.B, nil
	}
	return c.A, nil
}

func stateOf(v Version) state {
	return state{record{Time: v.Time.UnixMicro(), Deleted: v.Deleted, Sum: hashOf(v.Value)}, v.Value}
}

func versionOf(s state) Version {
	return Version{Value: s.value, Deleted: s.Deleted, Time: time.UnixMicro(s.Time)}
}

// resolverTimeout bounds a call of a resolver.
const resolverTimeout = 10 * time.Second

// resolve returns what to keep. If that is too large for one of the clusters, the later version is kept.
func (l *link) resolve(ctx context.Context, c Conflict) (Version, error) {
	v, err := resolve(ctx, l.options.Resolve, c)
	if err == nil && !c.Group && len(v.Value) > l.maxValue {
		return Latest(ctx, c)
	}
	return v, err
}

// resolve calls a resolver. One that panics or does not return is an error.
func resolve(ctx context.Context, r Resolver, c Conflict) (Version, error) {
	ctx, cancel := context.WithTimeout(ctx, resolverTimeout)
	defer cancel()
	var v Version
	answered := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				answered <- fmt.Errorf("the resolver panics for key %.100q: %v", c.Key, p)
			}
		}()
		var err error
		v, err = r(ctx, c)
		answered <- err
	}()
	select {
	case err := <-answered:
		if v.Deleted {
			v.Value = nil
		} else if v.Value == nil {
			v.Value = []byte{}
		}
		return v, err
	case <-ctx.Done():
		return Version{}, fmt.Errorf("the resolver has not decided about key %.100q: %w", c.Key, errs.Ended(ctx))
	}
}
