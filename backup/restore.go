package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/node/offline"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// RestoreReport is the result of [Restore].
type RestoreReport struct {
	Dir       string   `json:"dir"`
	Address   string   `json:"address"`    // address of the node, the only member
	ClusterID string   `json:"cluster_id"` // the new cluster's ID, in hexadecimal
	Version   uint64   `json:"version"`    // the backup's version; all new versions are greater
	Links     []string `json:"links"`      // links that Restore has paused; link.SetPartner says how to resume them
	Mirrors   []string `json:"mirrors"`    // mirrors that Restore has paused; resume them with mirror.Add
}

// Restore creates a node's data directory from a backup. The node is the only member of a new
// cluster. Start it with the same address and directory; other nodes then join with empty
// directories.
//
// All keys keep their versions. New writes get versions greater than any that the old cluster can
// have assigned. Because the old cluster may still be running, the new cluster has a new ID, and
// its links and mirrors are paused. If a running cluster has a member at address, the node does not
// become ready until that member is removed from that cluster; see [skiff.ErrPeersDisagree].
// Once the node has served, old voters that still list its address stop serving when they reach it.
//
// Restore needs no TLS. If the backup has roles, the node does; see [skiff.Options.Insecure].
//
// dir must be missing or empty. Restore stages the data in a sibling directory with the suffix
// ".restoring", and renames it to dir only when it is complete. If Restore is interrupted, run it
// again.
//
// Restore returns the errors of [Verify], [skiff.ErrInUse] if another process is restoring into
// dir, or a file system error.
func Restore(ctx context.Context, r io.Reader, address, dir string) (RestoreReport, error) {
	report, err := restore(ctx, r, address, dir)
	return report, wrap("restore "+dir, err)
}

// restore implements [Restore]. It builds the data directory in a staging directory next to dir,
// and renames it to dir as the last step.
func restore(ctx context.Context, r io.Reader, addr, dir string) (report RestoreReport, err error) {
	addr, err = address.Canonical(addr)
	if err != nil {
		return report, &skiff.OptionError{Field: "address", Reason: err.Error()}
	}
	backupReader, err := backup.NewReader(contextReader{ctx, r})
	if err != nil {
		return report, err
	}

	stage, err := openStaging(dir)
	if err != nil {
		return report, err
	}
	defer func() {
		// A complete restore cannot be repeated, so it must not fail over a leftover lock file.
		if closeErr := stage.close(); err != nil {
			err = errors.Join(err, closeErr)
		}
	}()
	if err := offline.Restore(ctx, stage.dataDir(), addr, backupReader); err != nil {
		return report, err
	}

	report = RestoreReport{
		Dir:     stage.target,
		Address: addr,
		Version: backupReader.Manifest.Index,
		Links:   []string{},
		Mirrors: []string{},
	}
	if err := report.detach(ctx, stage.dataDir()); err != nil {
		return report, fmt.Errorf("start the restored node: %w", err)
	}
	return report, stage.publish()
}

// detach disconnects the restored data from the original cluster's replication. It pauses links
// (active-active replication) and mirrors (asynchronous replicas), and keeps link partners from
// mistaking the new cluster for the original one. It starts a temporary node without a network for
// that.
func (r *RestoreReport) detach(ctx context.Context, dir string) (err error) {
	node, err := skiff.New(r.Address, skiff.Options{
		Dir:              dir,
		Transport:        noNetwork{},
		Insecure:         true, // the backup may have roles, and nothing can connect
		Logger:           slog.New(slog.DiscardHandler),
		HeartbeatTimeout: 50 * time.Millisecond, // there is no other member to wait for
	})
	if err != nil {
		return err
	}
	if err := node.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Stop(context.WithoutCancel(ctx))) }()
	if err := node.WaitReady(ctx); err != nil {
		return err
	}

	links, err := link.Detach(ctx, node.DB())
	if err != nil {
		return err
	}
	r.ClusterID = node.Stats().ClusterID // known after the node's first read
	r.Links = append(r.Links, links...)
	return r.pauseMirrors(ctx, node.DB())
}

// pauseMirrors pauses all mirrors (asynchronous replication; see package mirror) that are not
// paused yet, and lists them in the report.
func (r *RestoreReport) pauseMirrors(ctx context.Context, db *skiff.DB) error {
	mirrors, err := mirror.List(ctx, db)
	if err != nil {
		return err
	}
	for _, m := range mirrors {
		if m.Paused {
			continue
		}
		m.Paused = true
		if err := mirror.Add(ctx, db, m); err != nil { // replaces the mirror's settings
			return err
		}
		r.Mirrors = append(r.Mirrors, m.Name)
	}
	return nil
}
