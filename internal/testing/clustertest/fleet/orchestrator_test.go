package fleet_test

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// The functions up to run need the lock.

func (s *workload) where(keep func(*pod) bool) []*pod {
	return slices.DeleteFunc(slices.Clone(s.pods), func(p *pod) bool { return !keep(p) })
}

func (s *workload) available() int {
	return len(s.where(func(p *pod) bool { return p.active() && p.ready }))
}

func (s *workload) settled() bool {
	pods := s.where(func(p *pod) bool { return p.deleted.IsZero() })
	return len(pods) == s.replicas && !slices.ContainsFunc(pods, func(p *pod) bool {
		return p.terminating || p.evicted || !p.ready || p.revision != s.revision || p.ordinal >= s.replicas
	})
}

func podName(set string, ordinal int) string {
	return fmt.Sprintf("/dns/%s-%d.test/tcp/9490", set, ordinal)
}

func podNames(set string, n int) (all []string) {
	for i := range n {
		all = append(all, podName(set, i))
	}
	return all
}

// create schedules a pod in the zone with the fewest pods. A volume ties its pod to one zone.
func (w *world) create(s *workload, ordinal int) {
	var inZone [3]int
	for _, p := range s.where(func(p *pod) bool { return p.active() && p.revision == s.revision }) {
		inZone[p.machine%3]++
	}
	usable := slices.DeleteFunc(w.rnd.Perm(machines), func(m int) bool {
		return time.Now().Before(w.downUntil[m]) || s.stateful && m%3 != ordinal%3
	})
	if len(usable) == 0 {
		return
	}
	p := &pod{
		set:      s,
		ordinal:  ordinal,
		revision: s.revision,
		created:  time.Now(),
		sigterm:  make(chan struct{}),
		machine:  slices.MinFunc(usable, func(a, b int) int { return inZone[a%3] - inZone[b%3] }),
		rank:     []int{len(s.pods), -len(s.pods), w.rnd.Int()}[w.order],
	}
	switch {
	case s.stateful:
		if s.volumes[ordinal] == nil {
			s.volumes[ordinal] = simdisk.New(w.rnd.Uint64())
			s.volumes[ordinal].OnlyLogWaits()
		}
		p.address, p.volume = podName(s.name, ordinal), s.volumes[ordinal]
	case len(w.freeIPs) > 0 && w.isolated == nil && w.rnd.IntN(2) == 0:
		i := w.rnd.IntN(len(w.freeIPs))
		p.address = w.freeIPs[i]
		w.freeIPs = slices.Delete(w.freeIPs, i, i+1)
	default:
		w.usedIPs++
		p.address = fmt.Sprintf("/ip4/10.2.%d.%d/tcp/9490", w.usedIPs*37%251, 1+w.usedIPs/251)
	}
	w.logf("create %s in zone %s", p.address, p.zone())
	s.pods, w.byAddress[p.address] = append(s.pods, p), p
	w.cutFromIsolated(p)
	w.linkRegions(p)
	wait := between(w.rnd, 500*time.Millisecond, 4*time.Second)
	w.running.Go(func() { w.kubelet(p, wait) })
}

// terminate sends SIGTERM, and SIGKILL after the grace period.
func (w *world) terminate(p *pod) {
	w.logf("terminate %s", p.address)
	p.terminating = true
	time.AfterFunc(between(w.rnd, 0, w.spread), func() { close(p.sigterm) })
	time.AfterFunc(gracePeriod+w.spread, func() { w.locked(func() { p.process.kill(false) }) })
}

func (w *world) remove(p *pod) {
	if !p.deleted.IsZero() {
		return
	}
	w.logf("gone %s", p.address)
	p.deleted = time.Now()
	if !p.set.stateful {
		w.freeIPs = append(w.freeIPs, p.address)
	}
}

// lose fails a pod without a trace on the network. The orchestrator replaces it after d.
func (w *world) lose(p *pod, d time.Duration) {
	w.logf("lose %s", p.address)
	p.lost, p.ready = true, false
	p.process.kill(true)
	time.AfterFunc(d, func() { w.locked(func() { w.remove(p) }) })
}

func (w *world) reconcile(s *workload) {
	if s.stateful {
		w.reconcileStatefulSet(s)
	} else {
		w.reconcileDeployment(s)
	}
	for _, p := range s.where(func(p *pod) bool { return p.active() && p.evicted }) {
		if s.available() > s.replicas-max(s.unavailable(s.replicas), 1) {
			w.terminate(p)
		}
	}
}

func (w *world) reconcileStatefulSet(s *workload) {
	for i := range s.replicas {
		if p := w.byAddress[podName(s.name, i)]; p == nil || !p.deleted.IsZero() {
			w.create(s, i)
		}
	}
	pods := s.where((*pod).active)
	slices.SortFunc(pods, func(a, b *pod) int { return b.ordinal - a.ordinal })
	for _, p := range pods {
		if p.ordinal >= s.replicas || p.revision != s.revision && s.mayUpdate(p) {
			w.terminate(p)
		}
	}
}

// mayUpdate reports whether a StatefulSet's rollout may delete a pod now. Without the feature gate,
// the controller only waits until the pods with higher ordinals are updated and ready.
func (s *workload) mayUpdate(p *pod) bool {
	if !s.ungated {
		return s.available() > s.replicas-s.unavailable(s.replicas)
	}
	updated := s.where(func(q *pod) bool { return q.ordinal > p.ordinal && q.active() && q.ready && q.revision == s.revision })
	return len(updated) == s.replicas-1-p.ordinal
}

// reconcileDeployment does not count terminating pods, as Kubernetes does not.
func (w *world) reconcileDeployment(s *workload) {
	pods := s.where((*pod).active)
	slices.SortFunc(pods, func(a, b *pod) int {
		if a.ready != b.ready {
			return map[bool]int{false: -1, true: 1}[a.ready]
		}
		return cmp.Compare(a.rank, b.rank)
	})
	current := slices.DeleteFunc(slices.Clone(pods), func(p *pod) bool { return p.revision != s.revision })
	for range min(s.replicas-len(current), s.replicas+s.surge(s.replicas)-len(pods)) {
		w.create(s, 0)
	}
	for _, p := range current[:max(len(current)-s.replicas, 0)] {
		w.terminate(p)
	}
	for _, p := range pods {
		if p.revision != s.revision && (!p.ready || s.available() > s.replicas-s.unavailable(s.replicas)) {
			w.terminate(p)
		}
	}
}

// run runs the orchestrator for at most d, and reports whether done became true. done may be nil.
func (w *world) run(d time.Duration, done func() bool) (isDone bool) {
	for end := time.Now().Add(d); time.Now().Before(end) && !isDone && !w.down(); time.Sleep(250 * time.Millisecond) {
		w.locked(func() {
			for _, s := range w.sets {
				w.reconcile(s)
			}
			isDone = done != nil && done()
		})
	}
	return isDone
}

// down reports whether the service has written nothing for so long that the test can stop.
func (w *world) down() (down bool) {
	w.locked(func() { down = time.Since(w.lastAck) > 3*time.Minute })
	if down {
		w.fail("down", "no write for three minutes; %s", w.describe())
	}
	return down
}

func (w *world) settle() bool {
	ok := w.run(10*time.Minute, func() bool { return !slices.ContainsFunc(w.sets, func(s *workload) bool { return !s.settled() }) })
	if !ok && !w.down() {
		w.fail("stuck", "%s", w.describe())
	}
	return ok
}
