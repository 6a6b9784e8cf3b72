package lease

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A key that was attached below command.LevelExpiry does not name its lease in its header. The
// leader has the state machine add that label, once in a cluster's life. The last write deletes
// keyspace.Unlabeled. A new leader starts over, and skips the keys that have their label.

// levelCheckInterval is how often a leader below command.LevelExpiry reads the level.
const levelCheckInterval = 250 * time.Millisecond

// labelingState returns whether the cluster has reached command.LevelExpiry, and whether keys may
// still lack their label.
func labelingState(c Config) (reached, unlabeled bool, err error) {
	err = c.Read(func(s *storage.Store) error {
		level, err := s.Level()
		if err != nil {
			return err
		}

		version, err := storedVersion(s, keyspace.Unlabeled) // read last, since it comes with the level
		reached, unlabeled = level.Number >= command.LevelExpiry, version != 0
		return err
	})
	return reached, unlabeled, err
}

// awaitUnlabeled waits until the cluster has reached command.LevelExpiry, and reports whether keys
// may lack their label. It returns false if ctx is done.
func awaitUnlabeled(ctx context.Context, c Config) bool {
	for {
		if reached, unlabeled, err := labelingState(c); err == nil && reached {
			return unlabeled
		}
		if !syncutil.Sleep(ctx, levelCheckInterval) {
			return false
		}
	}
}

// labelKeys returns when all attached keys have their label, or the term is over.
func (t *term) labelKeys() {
	if !awaitUnlabeled(t.ctx, t.Config) {
		return
	}

	for from := keyspace.AllAttachments().Start; from != nil; {
		w, next, err := t.buildLabels(from)
		if err == nil && len(w.Ops) > 0 {
			err = t.writeFenced(t.ctx, w, Background)
		}

		switch {
		case t.ctx.Err() != nil:
			return
		case err == nil:
			from = next
		default:
			if t.warned.First("label", time.Hour) {
				t.Logger.Warn("failed to record the TTLs of keys from before the upgrade; retrying", "err", err)
			}
			syncutil.Sleep(t.ctx, retryAfter)
		}
	}
}

// buildLabels returns the write for the attachments from a key on. next is nil after the last one.
func (t *term) buildLabels(from []byte) (w command.Write, next []byte, err error) {
	err = t.Read(func(s *storage.Store) error {
		w, next = command.Write{}, nil
		attachments := keyspace.AllAttachments()
		attachments.Start = from
		it := s.NewIterator(attachments, nil)
		defer it.Release()

		for count, size := 0, 0; it.Next(); count++ {
			if count == maxDeleteKeys || size > maxDeleteBytes {
				next = slices.Clone(it.Key())
				return nil
			}
			key, isAttachment := keyspace.Attached(it.Key())
			if !isAttachment || keyspace.IsSystem(key) {
				continue
			}

			header, valueSize, err := storedHeader(s, key)
			if err != nil {
				return err
			}
			if header.Lease == 0 && header.Version == it.Version() {
				w.Ops = append(w.Ops, command.Op{Key: slices.Clone(it.Key())})
				size += len(key) + valueSize // the state machine rewrites the value
			}
		}

		w.Ops = append(w.Ops, deletion(keyspace.Unlabeled))
		return it.Error()
	})
	return w, next, err
}

// storedHeader returns the header and the size of a key's value, or zeros if the key does not exist.
func storedHeader(s *storage.Store, key []byte) (header storage.Header, size int, err error) {
	header, size, err = s.Header(key)
	if errors.Is(err, leveldb.ErrNotFound) {
		err = nil
	}
	return header, size, err
}
