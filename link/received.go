package link

import (
	"context"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

// Received reports for each key whether a link has brought it from another cluster, which may have
// the only other copy. A link carries the deletion of such a key there, even if it is removed now and
// added later. The caller needs the admin permission.
func Received(ctx context.Context, db *skiff.DB, keys [][]byte) ([]bool, error) {
	received, err := newClusterHandle(db).received(ctx, keys)
	return received, wrap("find received keys", err)
}

func (c *clusterHandle) received(ctx context.Context, keys [][]byte) ([]bool, error) {
	received := make([]bool, len(keys))
	identity, _, err := readValue(ctx, c.meta, []byte(identityKey))
	if err != nil || identity == nil { // no link has run here
		return received, err
	}

	_, c.id, _ = strings.Cut(string(identity), "/")
	groups, err := c.receivedGroups(ctx)
	if err != nil {
		return nil, err
	}

	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(maxExchanges)
	for i, key := range keys {
		reads.Go(func() error {
			r, _, err := readRecord(ctx, c.meta, recordKey(keyOrGroup{name: string(key)}))
			received[i] = c.hasForeignWrite(&r) || hasPrefixIn(groups, key)
			return err
		})
	}
	return received, reads.Wait()
}

// receivedGroups returns the prefixes of the groups that another cluster has written. It shortens
// those that are too long for their records' names.
func (c *clusterHandle) receivedGroups(ctx context.Context) (map[string]bool, error) {
	groups := map[string]bool{}
	err := scanJSON(ctx, c, recordPrefix+"g", func(id []byte, r record) error {
		if name := id[1:]; c.hasForeignWrite(&r) { // after "=" or "#"; see keyOrGroup.id
			groups[string(name[:min(len(name), maxUnhashedName)])] = true
		}
		return nil
	})
	return groups, err
}

// hasForeignWrite counts a former site id as foreign: after a rollback, its writes come back by a link.
func (c *clusterHandle) hasForeignWrite(r *record) bool {
	for id := range r.Writes {
		if id != c.id && !r.Deleted {
			return true
		}
	}
	return false
}

func hasPrefixIn(prefixes map[string]bool, key []byte) bool {
	for n := range min(len(key), maxUnhashedName) + 1 {
		if prefixes[string(key[:n])] {
			return true
		}
	}
	return false
}
