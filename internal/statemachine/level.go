package statemachine

import (
	"fmt"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// OutdatedError means that this program is too old for a state store or a log: it does not support
// the cluster's feature level.
type OutdatedError struct {
	Level     uint64
	Since     string // the first version of Skiff that supports Level
	Supported uint64 // the highest level that this program supports
}

func (e *OutdatedError) Error() string {
	return fmt.Sprintf("the cluster is at feature level %d, which needs Skiff %s or later; this program supports level %d",
		e.Level, e.Since, e.Supported)
}

// Level returns the cluster's feature level as of the last applied entry.
func (m *Machine) Level() uint64 { return m.level.Load() }

// LevelOf returns the feature level of a store. It returns an [OutdatedError] if that level is not
// supported.
func LevelOf(store *storage.Store, supported command.Levels) (uint64, error) {
	level, err := store.Level()
	if err != nil {
		return 0, fmt.Errorf("read feature level: %w", err)
	}
	return max(level.Number, 1), checkSupport(level, supported) // every cluster has level 1
}

// checkSupport returns an [OutdatedError] if level is above all supported levels.
func checkSupport(level storage.Level, supported command.Levels) error {
	if latest := supported.Latest().Number; level.Number > latest {
		return &OutdatedError{Level: level.Number, Since: level.Since, Supported: latest}
	}
	return nil
}

// levelChanged calls OnLevel if the feature level differs from before.
func (m *Machine) levelChanged(before uint64) {
	if level := m.Level(); level != before && m.config.OnLevel != nil {
		m.config.OnLevel(level)
	}
}

// raiseLevel raises the feature level, starting with this entry. The level never decreases.
func (b *batch) raiseLevel(to storage.Level) error {
	if err := checkSupport(to, b.m.config.Levels); err != nil {
		return err
	}
	if to.Number <= b.level {
		return nil
	}

	if b.level < command.LevelExpiry && to.Number >= command.LevelExpiry {
		if err := b.beginLabeling(); err != nil {
			return err
		}
	}
	b.level = to.Number
	return b.changes.SetLevel(to)
}

// checkLevel returns an error if a command needs a higher feature level than the cluster's. That
// indicates a bug: the command was proposed without checking that all members support it.
func (b *batch) checkLevel(c *command.Command) error {
	if needed := b.m.config.Levels.LowestFor(c.NewestKind(), c.Writes...); needed > b.level {
		return fmt.Errorf("the entry needs feature level %d, and the cluster is at level %d", needed, b.level)
	}
	return nil
}
