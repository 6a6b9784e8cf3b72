package faults_test

import (
	"context"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// runStored stores the mirror's configuration in the target, whose nodes run it for the duration d.
// If second is set, a second source is mirrored into the same range at the same time. Afterwards
// the nodes may run the mirror against a reinstalled, empty source.
func (m *mirrorTest) runStored(ctx context.Context, d time.Duration, second bool) {
	run, cancel := context.WithTimeout(ctx, d)
	defer cancel()

	stored := mirror.Stored{Name: "copy", Nodes: []string{m.from.Address(0)}, Into: []byte(mirrorInto)}
	if all, err := mirror.Statuses(run, mirror.Cluster(m.target)); err == nil && len(all) == 1 &&
		all[0].Trouble != nil && !all[0].Stopped.IsZero() {
		stored.OnDifference = mirror.Replace // the source has deleted many keys
	}
	if mirror.Add(run, m.target, stored) != nil {
		return // there is no leader
	}
	m.runs++

	var mistake sync.WaitGroup
	if second {
		mistake.Go(func() { m.mirrorSecondSource(run) })
	}
	m.serve(run, m.from)
	mistake.Wait()

	if m.isProtected(ctx) {
		m.mistakes++
		run, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		m.serve(run, m.reinstalled)
	}
}

// isProtected reports whether the copy is complete and the stored mirror is configured to stop
// rather than replace it.
func (m *mirrorTest) isProtected(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, copying, err := m.copied(ctx)
	if err != nil || copying {
		return false
	}
	all, err := mirror.List(ctx, m.target)
	return err == nil && len(all) == 1 && all[0].OnDifference == mirror.Stop
}

// serve runs the stored mirror on all nodes of the target, including restarted nodes, until ctx is
// canceled. The source's address is routed to the cluster source.
func (m *mirrorTest) serve(ctx context.Context, source *skifftest.Cluster) {
	dial := func(ctx context.Context, nodes []string) (*skiff.DB, error) {
		return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: source.Transport("mirror")})
	}

	var all sync.WaitGroup
	defer all.Wait()
	serving := map[int]*skiff.Node{}
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		for _, i := range m.to.Members() {
			node := m.to.Node(i)
			if node == nil || node == serving[i] {
				continue
			}
			serving[i] = node

			while, cancel := context.WithCancel(ctx)
			all.Go(func() { _ = mirror.Serve(while, node, dial, nil) })
			all.Go(func() {
				defer cancel()
				for while.Err() == nil && m.to.Node(i) == node {
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
	}
}
