package skiff

import (
	"context"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// DeleteMatching is DeleteRange with a filter.
var DeleteMatching = (*DB).deleteMatching

// PlayVersion simulates another version of Skiff, which supports other feature levels.
func (o *Options) PlayVersion(levels command.Levels) { o.levels = levels }

// RaiseLevel raises the feature level without asking the members. The node must lead.
func (n *Node) RaiseLevel(ctx context.Context, to command.Level) error {
	_, err := n.replica.Propose(ctx, command.EncodeLevel(to))
	return err
}

// PlayVersion is [Options.PlayVersion] for a client.
func (db *DB) PlayVersion(levels command.Levels) { db.levels = levels }
