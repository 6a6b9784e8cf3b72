package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Origin is the state of a cluster that a backup or dump was made of.
type Origin struct {
	Cluster string // its ID
	Version uint64
}

// KeepOtherHistory moves a backup or dump aside if it is of another cluster than its replacement, or
// has a higher version. That file may be the only copy of its data, as when a node has started on an
// empty or an old disk. Call it when the replacement is complete.
func KeepOtherHistory(e *Env, name string, replacement Origin) error {
	if !IsReplaced(name) {
		return nil
	}

	var what string
	switch kind, old, err := originOf(name); {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case errs.FromOS(err):
		what = "unreadable"
	case kind == "":
		return nil
	case old.Cluster != replacement.Cluster:
		what = fmt.Sprintf("a %s of cluster %s, but this is cluster %s", kind, old.Cluster, replacement.Cluster)
	case old.Version > replacement.Version:
		what = fmt.Sprintf("a %s at version %d, but the cluster is at version %d, and may have been rolled back",
			kind, old.Version, replacement.Version)
	default:
		return nil
	}

	kept, err := MoveAside(name)
	if err == nil {
		fmt.Fprintf(e.Stderr, "warning: %s was %s; that file is now %s\n", name, what, kept)
	}
	return err
}

// originOf returns "backup" or "dump" with its origin, or "" for any other file. The first line is like
// {"skiff_backup":{"cluster_id":"1f…","index":7}} or {"skiff_dump":{"cluster":"1f…","version":7}}.
func originOf(name string) (kind string, origin Origin, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", Origin{}, err
	}
	defer func() { _ = f.Close() }() // nothing was written

	plain, err := Gunzip(f)
	if err != nil {
		return "", Origin{}, err
	}

	const maxLine = 64 << 10
	var first struct {
		Backup *struct {
			Cluster string `json:"cluster_id"`
			Version uint64 `json:"index"`
		} `json:"skiff_backup"`
		Dump *struct {
			Cluster string `json:"cluster"`
			Version uint64 `json:"version"`
		} `json:"skiff_dump"`
	}
	switch err := json.NewDecoder(NewTextReader(io.LimitReader(plain, maxLine))).Decode(&first); {
	case err != nil:
		return "", Origin{}, err
	case first.Backup != nil:
		return "backup", Origin(*first.Backup), nil
	case first.Dump != nil:
		return "dump", Origin(*first.Dump), nil
	}
	return "", Origin{}, nil
}

// MoveAside moves a file to an unused name beside it, and returns that name.
func MoveAside(name string) (string, error) {
	path, err := filepath.EvalSymlinks(name) // an output replaces a link's target
	if err != nil {
		return "", err
	}

	kept, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".kept-*")
	if err != nil {
		return "", err
	}
	return kept.Name(), errors.Join(kept.Close(), os.Rename(path, kept.Name()))
}
