package main

import (
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/skiffdb/skiff/lock"
)

// locker is a client that supports locks.
type locker interface {
	// newLocker returns a function for one caller that acquires the lock and releases it.
	newLocker(s *setup, name string) (func() error, error)
}

// contendForLock prepares callers at the leader that all compete for one lock.
func contendForLock(s *setup) (operation, error) {
	leader, ok := theLeader(s)[0].(locker)
	if !ok {
		return nil, errUnsupported
	}
	cycles := make([]func() error, s.callers)
	for i := range cycles {
		var err error
		if cycles[i], err = leader.newLocker(s, "contended"); err != nil {
			return nil, err
		}
	}
	return func(w *worker) error { return cycles[w.id]() }, nil
}

func (c skiffClient) newLocker(s *setup, name string) (func() error, error) { //nolint:unparam // that of etcd has an error
	return func() error {
		l, err := lock.Take(s.ctx, c.db, name, lock.Options{})
		if err != nil {
			return err
		}
		return l.Close(s.ctx)
	}, nil
}

// newLocker opens a session for the caller, as etcd's users do. The session uses one lease for all
// lock acquisitions.
func (c *etcdClient) newLocker(s *setup, name string) (func() error, error) {
	session, err := concurrency.NewSession(c.conn())
	if err != nil {
		return nil, err
	}
	s.background.Go(func() {
		<-s.ctx.Done()
		_ = session.Close() // otherwise the lease expires
	})
	m := concurrency.NewMutex(session, name)
	return func() error {
		if err := m.Lock(s.ctx); err != nil {
			return err
		}
		return m.Unlock(s.ctx)
	}, nil
}
