package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// TTL is the value of a --ttl flag for written keys: a duration, "keep" or "none".
type TTL struct {
	text   string
	choose func(*skiff.DB) *skiff.DB // nil if the flag is not given
}

// NewTTL adds the flag --ttl.
func NewTTL(flags *pflag.FlagSet) *TTL {
	t := &TTL{text: "0s"}
	flags.Var(t, "ttl", "expire written keys after this `time` (at least 1s, up to 10% late); "+
		`"keep" keeps each key's TTL, and "none" removes it`)
	return t
}

func (t *TTL) String() string { return t.text }
func (t *TTL) Type() string   { return "duration" }

// Set parses a value such as 30m, 7d, keep or none.
func (t *TTL) Set(text string) error {
	switch text {
	case "keep":
		t.text, t.choose = text, (*skiff.DB).KeepTTL
		return nil
	case "none":
		t.text, t.choose = text, (*skiff.DB).WithoutTTL
		return nil
	}

	d, err := duration.Parse(text)
	if err != nil {
		return fmt.Errorf(`%w; "keep" and "none" are valid too`, err)
	}
	t.text, t.choose = d.String(), func(db *skiff.DB) *skiff.DB { return db.WithTTL(d) }
	return nil
}

// Given reports whether the flag was set.
func (t *TTL) Given() bool { return t.choose != nil }

// Keeps reports whether the flag is "keep".
func (t *TTL) Keeps() bool { return t.text == "keep" }

// Handle returns db with the flag's choice.
func (t *TTL) Handle(db *skiff.DB) *skiff.DB {
	if !t.Given() {
		return db
	}
	return t.choose(db)
}

// Write calls write with the flag's handle. If that is rejected, it leaves no unused lease behind: a
// script that polls with a long TTL would otherwise exhaust the cluster's leases.
func (t *TTL) Write(ctx context.Context, db *skiff.DB, write func(*skiff.DB) error) error {
	err := write(t.Handle(db))
	if errors.Is(err, skiff.ErrRejected) {
		const releaseTimeout = 2 * time.Second
		ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
		defer cancel()
		hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().ReleaseLeases(db, ctx)
	}

	switch {
	case !errors.Is(err, skiff.ErrTTLUnspecified):
		return err
	case t.Keeps(): // the key is absent
		return fmt.Errorf("%w\nin this command, create it with --ttl none, or a time such as --ttl 30m", err)
	}
	return fmt.Errorf("%w\nin this command, choose with --ttl keep, --ttl none, or a time such as --ttl 30m", err)
}
