package data

import (
	"context"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// versionCheck refuses an input from a version that the cluster has not reached. The cluster would
// reuse version numbers that clients may have seen.
type versionCheck struct {
	ctx      context.Context
	db       *skiff.DB
	timeout  time.Duration
	disabled bool // --new-versions

	version uint64 // of the cluster, when it was last asked
	cluster string
}

// isAhead reports whether the cluster is still below a version.
func (c *versionCheck) isAhead(version uint64) (ahead bool, err error) {
	if c.disabled || version <= c.version {
		return false, nil
	}

	ctx, cancel := context.WithTimeout(c.ctx, c.timeout)
	defer cancel()
	c.version, c.cluster, err = latestVersion(ctx, c.db.WithContext(ctx))
	return version > c.version, err
}

// checkOrigin checks the version in the header of a dump or a backup.
func (c *versionCheck) checkOrigin(name string, from dumpOrigin) error {
	if ahead, err := c.isAhead(from.Version); err != nil || !ahead {
		return err
	}

	return cli.Usagef("%s was dumped from cluster %s at version %d, and cluster %s is only at version %d: "+
		"a version that a client has already read could be reused for different data. "+
		"If no client uses old versions or appended keys, load it with --new-versions. "+
		"To create a cluster that continues the old versions, restore a backup with 'skiff restore'",
		name, from.Cluster, from.Version, c.cluster, c.version)
}

// checkKey checks the version with which a key from 'skiff append' ends.
func (c *versionCheck) checkKey(key []byte) error {
	version := command.AppendedAt(key)
	if ahead, err := c.isAhead(version); err != nil || !ahead {
		return err
	}

	return cli.Usagef("the key %.100q looks as if 'skiff append' had made it at version %d, and cluster %s is only "+
		"at version %d: new keys would sort before it, and could be equal to deleted ones. "+
		"If no client appends under its prefix, load it with --new-versions",
		key, version, c.cluster, c.version)
}
