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

// KeepOtherClusters moves a backup or dump aside if it is not of the cluster with the given ID. That
// file may be the only copy of its data, as when a node has started on an empty disk. Call it when
// the file's replacement is complete.
func KeepOtherClusters(e *Env, name, cluster string) error {
	if !IsReplaced(name) {
		return nil
	}

	var what string
	switch kind, other, err := originOf(name); {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case errs.FromOS(err):
		what = "unreadable"
	case kind == "" || other == cluster:
		return nil
	default:
		what = fmt.Sprintf("a %s of cluster %s, but this is cluster %s", kind, other, cluster)
	}

	kept, err := MoveAside(name)
	if err == nil {
		fmt.Fprintf(e.Stderr, "warning: %s was %s; that file is now %s\n", name, what, kept)
	}
	return err
}

// originOf returns "backup" or "dump" with the cluster's ID, or "" for any other file. The first
// line is like {"skiff_backup":{"cluster_id":"1f…"}} or {"skiff_dump":{"cluster":"1f…"}}.
func originOf(name string) (kind, cluster string, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", "", err
	}
	defer func() { _ = f.Close() }() // nothing was written

	plain, err := Gunzip(f)
	if err != nil {
		return "", "", err
	}

	const maxLine = 64 << 10
	var first struct {
		Backup *struct {
			Cluster string `json:"cluster_id"`
		} `json:"skiff_backup"`
		Dump *struct {
			Cluster string `json:"cluster"`
		} `json:"skiff_dump"`
	}
	switch err := json.NewDecoder(NewTextReader(io.LimitReader(plain, maxLine))).Decode(&first); {
	case err != nil:
		return "", "", err
	case first.Backup != nil:
		return "backup", first.Backup.Cluster, nil
	case first.Dump != nil:
		return "dump", first.Dump.Cluster, nil
	}
	return "", "", nil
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
