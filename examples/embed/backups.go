package main

import (
	"context"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/web"
)

// hourlyBackups returns a service that saves a backup once an hour, in one of the processes, and keeps
// the newest 24 in dir. A run can be repeated after a crash, which only adds a file.
func hourlyBackups(db *skiff.DB, dir string) web.Service {
	return func(ctx context.Context, ready func()) error {
		ready() // no request depends on it
		return lock.Every(ctx, db, "backup", time.Hour, func(ctx context.Context, fenced *skiff.DB) error {
			_, err := backup.Save(ctx, fenced, dir, 24)
			return err
		})
	}
}
