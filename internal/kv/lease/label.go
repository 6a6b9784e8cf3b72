package lease

import (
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

// hasUnlabeledKeys reports whether keys may still lack their label. Its result counts only on a leader
// that serves, whose cluster has reached command.LevelExpiry.
func hasUnlabeledKeys(c Config) (bool, error) {
	version, err := versionOf(c, keyspace.Unlabeled)
	return version != 0, err
}

// labelKeys returns when all attached keys have their label, or the term is over.
func (t *term) labelKeys() {
	if unlabeled, err := hasUnlabeledKeys(t.Config); err == nil && !unlabeled {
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
