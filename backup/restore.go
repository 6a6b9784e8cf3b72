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
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// RestoreReport is the result of [Restore].
type RestoreReport struct {
	Dir       string   `json:"dir"`
	Address   string   `json:"address"`    // of the node, the only member
	ClusterID string   `json:"cluster_id"` // new, hexadecimal
	Version   uint64   `json:"version"`    // of the backup; all new versions are greater
	Links     []string `json:"links"`      // names of those that Restore has paused; link.SetPartner starts them again
	Mirrors   []string `json:"mirrors"`    // names of those that Restore has paused; mirror.Add starts them again
}

// Restore creates the data directory of a node at an address from a backup. The node is the only member of a new cluster. Start
// it with that address and directory; others join it with empty directories.
//
// All keys keep their versions, and what is written next gets later ones than the old cluster can have given. The old cluster
// may still run, so the new one has another id, and its links and mirrors are paused. If a running cluster has a member at address,
// the node does not become ready until that member is removed there, see [skiff.ErrPeersDisagree].
//
// dir must be missing or empty. It stays so until it gets the complete data in one step: the data is collected in a directory beside
// it, with the suffix ".restoring". If Restore is interrupted, run it again.
//
// Errors are those of [Verify]; [skiff.ErrInUse] if another process restores into dir; and an error of the file system.
func Restore(ctx context.Context, r io.Reader, address, dir string) (RestoreReport, error) {
	report, err := restore(ctx, r, address, dir)
	return report, wrap("restore "+dir, err)
}

func restore(ctx context.Context, r io.Reader, at, dir string) (report RestoreReport, err error) {
	at, err = address.Canonical(at)
	if err != nil {
		return report, &skiff.OptionError{Field: "address", Reason: err.Error()}
	}
	b, err := backup.NewReader(reader{ctx, r})
	if err != nil {
		return report, err
	}
	s, err := openStaging(dir)
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := offline.Restore(ctx, s.data(), at, b); err != nil {
		return report, err
	}
	report = RestoreReport{Dir: s.target, Address: at, Version: b.Manifest.Index, Links: []string{}, Mirrors: []string{}}
	if err := report.detach(ctx, s.data()); err != nil {
		return report, fmt.Errorf("start the restored node: %w", err)
	}
	if err := datadir.SetUntried(s.data()); err != nil {
		return report, err
	}
	return report, s.finish()
}

// detach pauses the links and mirrors of the restored cluster, and makes it a stranger to those that link it. It does so on a node
// that nobody can reach.
func (r *RestoreReport) detach(ctx context.Context, dir string) (err error) {
	node, err := skiff.New(r.Address, skiff.Options{
		Dir: dir, Transport: noNetwork{}, Logger: slog.New(slog.DiscardHandler),
		Timing: skiff.Timing{HeartbeatTimeout: 50 * time.Millisecond}, // there is no other member to wait for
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
	r.ClusterID = node.Stats().ClusterID // which the node knows since it has read
	r.Links = append(r.Links, links...)
	return r.pauseMirrors(ctx, node.DB())
}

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
		if err := mirror.Add(ctx, db, m); err != nil {
			return err
		}
		r.Mirrors = append(r.Mirrors, m.Name)
	}
	return nil
}
