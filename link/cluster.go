package link

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// extension is the name of the key space for link metadata. docs/internals/links.md lists its keys.
const (
	extension          = "link"
	identityKey        = "site"       // the format and the cluster's site id
	clusterKey         = "cluster"    // the ID of the cluster that has written the metadata; see bindToCluster
	formerPrefix       = "former/"    // followed by an earlier site id of the cluster
	expiringKey        = "expiring"   // see enableExpiryChecks
	recordPrefix       = "record/"    // followed by keyOrGroup.id
	offerPrefix        = "offer/"     // followed by keyOrGroup.id
	tombstonePrefix    = "deleted/"   // index of tombstones: followed by a time and keyOrGroup.id
	refusedPrefix      = "refused/"   // see refusalKey
	progressPrefix     = "progress/"  // cursors, see peerKey and type progress
	restoreCheckPrefix = "met/"       // rollback counters, see peerKey and type restoreCheck
	knowledgePrefix    = "knowledge/" // followed by a link's prefix; see type versionMatrix
	forgottenPrefix    = "forgotten/" // followed by a link's prefix; see raiseForgotten
)

type clusterHandle struct {
	db          *skiff.DB
	meta        *skiff.DB       // the link metadata
	id          string          // the site id: random; identifies the cluster in version vectors
	peerID      string          // the site id of the link's other cluster; "" without a link
	formerIDs   map[string]bool // nil until loadFormerIDs
	hasLeased   atomic.Bool     // see enableExpiryChecks
	clockOffset atomic.Int64    // the cluster's clock minus this process's clock, in nanoseconds
	countersKey []byte          // of the link's rollback counters; nil without a link
	seen        seenVersions    // of the counters, the cursor and the knowledge
}

// format is the version of the stored metadata. A release that changes it must read the previous
// one, and keep writing that until it has raised the cluster's format.
const format = "1"

// ErrFormat means that a newer release has stored a cluster's link metadata in an unknown format.
var ErrFormat = errors.New("the cluster was linked by a newer release: upgrade this program")

func identityValue(id string) []byte { return []byte(format + "/" + id) }

func newSiteID() string { return rand.Text()[:16] } // 80 random bits

// newClusterHandle returns a handle without the site id. openCluster also loads or creates the id.
func newClusterHandle(db *skiff.DB) *clusterHandle {
	db = db.WithoutTTL() // a copy that expires would be deleted in all clusters
	return &clusterHandle{db: db, meta: db.Extension(extension)}
}

func openCluster(ctx context.Context, db *skiff.DB) (*clusterHandle, error) {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum))
	for {
		id, err := cluster.readSiteID(ctx)
		if err != nil {
			return nil, err
		}
		if id != "" {
			cluster.id = id
			return cluster, nil
		}

		if _, err := cluster.meta.PutIfAbsent(ctx, []byte(identityKey), identityValue(newSiteID())); err != nil &&
			!errors.Is(err, skiff.ErrConflict) {
			return nil, err
		}
	}
}

// readSiteID returns the stored site id, or "" if no link has run in the cluster.
func (c *clusterHandle) readSiteID(ctx context.Context) (string, error) {
	identity, _, err := readValue(ctx, c.meta, []byte(identityKey))
	if err != nil || identity == nil {
		return "", err
	}
	return parseIdentity(identity)
}

// parseIdentity returns the site id in a value of identityKey, which is like "1/SITEID".
func parseIdentity(identity []byte) (string, error) {
	storedFormat, id, _ := strings.Cut(string(identity), "/")
	if storedFormat != format {
		return "", fmt.Errorf("%w: the cluster has format %q, this program supports %q",
			ErrFormat, storedFormat, format)
	}
	return id, nil
}

func (c *clusterHandle) loadFormerIDs(ctx context.Context) error {
	c.formerIDs = map[string]bool{}
	return c.scanMetadata(ctx, formerPrefix, nil /* from */, func(id, _ []byte) error {
		c.formerIDs[string(id)] = true
		return nil
	})
}

// readJSON decodes a metadata value, and returns its version: 0 if absent, with value unchanged.
func readJSON(ctx context.Context, from reader, key []byte, value any) (version uint64, err error) {
	encoded, version, err := from.GetVersioned(ctx, key)
	if err == nil {
		err = json.Unmarshal(encoded, value)
	}
	if ignore(err, leveldb.ErrNotFound) != nil {
		return 0, fmt.Errorf("%s: %w", key, err)
	}
	return version, nil
}

func (c *clusterHandle) putJSON(
	ctx context.Context, key []byte, value any, conditions ...skiff.Condition,
) (uint64, error) {
	batch := new(leveldb.Batch)
	if err := putJSONInBatch(batch, key, value); err != nil {
		return 0, err
	}
	return c.meta.WriteIf(ctx, batch, conditions...)
}

func putJSONInBatch(batch *leveldb.Batch, key []byte, value any) error {
	encoded, err := json.Marshal(value)
	if err == nil {
		batch.Put(key, encoded)
	}
	return err
}

func (c *clusterHandle) deletePrefixInBatch(ctx context.Context, batch *leveldb.Batch, prefix string) error {
	return c.scanMetadata(ctx, prefix, nil /* from */, func(suffix, _ []byte) error {
		batch.Delete(slices.Concat([]byte(prefix), suffix))
		return nil
	})
}

func scanJSON[T any](
	ctx context.Context, cluster *clusterHandle, prefix string, do func(suffix []byte, value T) error,
) error {
	return cluster.scanMetadata(ctx, prefix, nil /* from */, func(suffix, encoded []byte) error {
		var value T
		if err := json.Unmarshal(encoded, &value); err != nil {
			return err
		}
		return do(suffix, value)
	})
}

// scanMetadata calls do for each key prefix+suffix with suffix >= from. It survives a node failure.
func (c *clusterHandle) scanMetadata(
	ctx context.Context, prefix string, from []byte, do func(suffix, value []byte) error,
) (err error) {
	keys := util.BytesPrefix([]byte(prefix))
	keys.Start = append(keys.Start, from...)
	for {
		it := c.meta.WithContext(ctx).NewIterator(keys, nil)
		for err = nil; err == nil && it.Next(); {
			// where a new iterator would resume
			keys = &util.Range{Start: append(slices.Clone(it.Key()), 0), Limit: keys.Limit}
			err = do(slices.Clone(it.Key()[len(prefix):]), slices.Clone(it.Value()))
		}
		err = cmp.Or(err, it.Error())
		it.Release()
		if !reopen.MayHelp(err) {
			return err
		}
	}
}
