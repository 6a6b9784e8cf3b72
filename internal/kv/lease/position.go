package lease

import (
	"bytes"
	"context"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
)

// firstCheckKey is the context key of the result variable of [WithFirstCheck].
type firstCheckKey struct{}

// WithFirstCheck returns a context for one call of DB.AppendLeased. The call sets *first if the
// leader confirms that no key with the same prefix precedes the appended key. Package lock uses
// this to acquire a free lock without reading its queue.
//
// False means unknown: leaders up to version 0.8.0 do not check, and a caller without admin
// permissions appends its key in a separate write.
func WithFirstCheck(ctx context.Context) (_ context.Context, first *bool) {
	first = new(bool)
	return context.WithValue(ctx, firstCheckKey{}, first), first
}

// FirstCheckOf returns the result variable of [WithFirstCheck], or nil if ctx has none.
func FirstCheckOf(ctx context.Context) *bool {
	first, _ := ctx.Value(firstCheckKey{}).(*bool)
	return first
}

// isFirst reports whether key exists, and is the first key with the prefix. It returns false if
// the state cannot be read.
func (k *Keeper) isFirst(prefix, key []byte) (first bool) {
	err := k.config.Read(func(s *storage.Store) error {
		it := s.NewIterator(util.BytesPrefix(prefix), nil)
		defer it.Release()
		first = it.First() && bytes.Equal(it.Key(), key)
		return it.Error()
	})
	return first && err == nil
}
