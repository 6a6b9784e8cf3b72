package main

import (
	"context"
	"errors"
	"os"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/outbox"
)

func init() { generators["outbox"] = writeOutbox }

// writeOutbox leaves an outbox with the events 1 to 4 pending. The cluster has received 1 and 2
// already, but the outbox has not noted that, as after a crash between the two steps.
func writeOutbox(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	first, err := putOffline(ctx, s.path("outbox"), "1", "2")
	if err != nil {
		return err
	}
	if err := deliverCopy(ctx, s.path("outbox"), node); err != nil {
		return err
	}

	second, err := putOffline(ctx, s.path("outbox"), "3", "4")
	s.facts["keys"] = append(first, second...)
	return err
}

// putOffline puts events into an outbox that cannot connect, and returns their keys.
func putOffline(ctx context.Context, dir string, events ...string) (keys []string, err error) {
	offline := func(context.Context) (*skiff.DB, error) { return nil, errors.New("offline") }
	box, err := outbox.Open(dir, offline, outbox.Options{Prefix: []byte("event/")})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, box.Close()) }()

	for _, event := range events {
		key, err := box.Put(ctx, []byte(event))
		if err != nil {
			return nil, err
		}
		keys = append(keys, string(key))
	}
	return keys, nil
}

// deliverCopy delivers the events of an outbox without changing its directory.
func deliverCopy(ctx context.Context, dir string, node *skiff.Node) error {
	copied := dir + "-copy"
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		return err
	}

	connect := func(context.Context) (*skiff.DB, error) { return node.DB(), nil }
	box, err := outbox.Open(copied, connect, outbox.Options{})
	if err != nil {
		return err
	}
	return errors.Join(box.Flush(ctx), box.Close(), os.RemoveAll(copied))
}
