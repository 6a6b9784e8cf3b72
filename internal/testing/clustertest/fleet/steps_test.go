package fleet_test

import (
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

func (w *world) add(s *workload) *workload {
	s.volumes = map[int]*simdisk.Disk{}
	w.locked(func() { w.sets = append(w.sets, s) })
	return s
}

// addReplicas adds three permanent voters, and a Deployment of read replicas.
func (w *world) addReplicas(n int) *workload {
	voters := podNames("voter", 3)
	w.add(&workload{name: "voter", stateful: true, replicas: 3, unavailable: fixed(1), options: func() skiff.Options {
		return skiff.Options{Peers: voters, Expect: 3}
	}})
	return w.add(&workload{name: "replica", replicas: n, surge: quarterUp, unavailable: quarterDown, options: func() skiff.Options {
		return skiff.Options{Join: voters, Nonvoter: true, LeaveOnStop: true}
	}})
}

func (w *world) addStatefulSet(n int) *workload {
	s := &workload{name: "web", stateful: true, ungated: true, replicas: n, unavailable: fixed(1)}
	s.options = func() skiff.Options {
		initial := w.policy.Voters
		return skiff.Options{
			Peers:       podNames("web", initial),
			Expect:      initial,
			Discover:    headlessService{w, []*workload{s}},
			LeaveOnStop: true,
		}
	}
	return w.add(s)
}

// addDeployment adds pods that can only join. A Job, which the same service lists, bootstraps the
// cluster, and leaves when three pods have joined. With expect, the pods bootstrap it themselves.
func (w *world) addDeployment(n, expect int) *workload {
	s := &workload{name: "web", replicas: n, surge: quarterUp, unavailable: quarterDown}
	job := &workload{name: "job", replicas: 1, surge: fixed(0), unavailable: fixed(0)}
	s.options = func() skiff.Options {
		return skiff.Options{Expect: expect, Discover: headlessService{w, []*workload{s, job}}, LeaveOnStop: true}
	}
	job.options = func() skiff.Options {
		return skiff.Options{Expect: 1, Discover: headlessService{w, []*workload{s, job}}, LeaveOnStop: true}
	}
	w.add(s)
	if expect == 0 {
		w.add(job)
		w.run(time.Minute, func() bool { return s.available() >= 3 })
		w.locked(func() { job.replicas = 0 })
	}
	return s
}

func (w *world) scale(s *workload, n int) {
	w.step("scale to %d", n)
	w.locked(func() { s.replicas = n })
}

func (w *world) roll(s *workload) {
	w.step("roll %s (%d pods, %d unavailable)", s.name, s.replicas, s.unavailable(s.replicas))
	w.locked(func() { s.revision++ })
}

func (w *world) crashZone(zone int, d time.Duration) {
	w.step("zone %c fails for %.0fs", 'a'+zone, d.Seconds())
	w.locked(func() {
		for m := zone; m < machines; m += 3 {
			w.downUntil[m] = time.Now().Add(d)
		}
		for _, p := range w.byAddress {
			if p.machine%3 == zone && p.deleted.IsZero() {
				w.lose(p, d)
			}
		}
	})
}

// size returns a number of replicas. Large numbers are rare, because they cost the most time.
func (w *world) size(least int) int {
	return max(least, []int{least, least, least, 4, 4, 5, 5, 6, 6, 8, 8, 9, 12, 12, 16, 30}[w.script.IntN(16)])
}

// shake takes random steps on s, which keeps at least least pods. A step may begin before the
// previous one is complete.
func (w *world) shake(s *workload, least int, zonesFail bool) {
	r := w.script
	for range 6 {
		if r.IntN(2) == 0 && !w.settle() || w.down() {
			return
		}
		w.run(between(r, 0, []time.Duration{3 * time.Second, 20 * time.Second}[r.IntN(2)]), nil)
		kind, pick, d := r.IntN(14), r.IntN(1<<20), between(r, 10*time.Second, 90*time.Second)
		zoneFails := zonesFail && kind == 11
		if kind >= 8 && !w.awaitRedundancy(zoneFails, d) {
			return
		}
		switch {
		case kind < 3:
			w.rollAny(s, pick)
		case kind < 6:
			n := w.size(least)
			for n == s.replicas {
				n = w.size(least)
			}
			w.scale(s, n)
		case kind == 6:
			w.awaitProbeOfIsolated()
			w.drain(pick%machines, d)
		case kind == 7:
			w.withVictim(s, pick, func(p *pod) { w.slowDown(p, d) })
		case kind == 8:
			w.withVictim(s, pick, w.crash)
		case kind == 9:
			w.withVictim(s, pick, func(p *pod) { w.isolate(p, d) })
		case kind >= 12 && !s.stateful: // only the addresses of a Deployment are reused by other pods
			w.drill(s, pick, d/2) // mostly shorter than RemoveAfter
		case zoneFails:
			w.crashZone([]int{pick % 3, w.zoneWithMostVoters()}[pick/3%2], d)
		default:
			w.withVictim(s, pick, func(p *pod) {
				w.step("%s is lost for %.0fs", p.address, d.Seconds())
				w.lose(p, d)
			})
		}
	}
}

// awaitRedundancy waits until the cluster can tolerate a failure that lasts d. Failures never
// overlap, and they wait if a planned stop has used up the redundancy. It returns false if that
// time never comes.
func (w *world) awaitRedundancy(zoneFails bool, d time.Duration) bool {
	w.run(time.Until(w.failedAt.Add(time.Minute)), nil)
	if zoneFails { // the policy needs this long to give a returning zone its vote back
		w.run(time.Until(w.recoveredAt.Add(40*time.Second)), nil)
	}
	voting := w.sets[0]
	ok := w.run(10*time.Minute, func() bool {
		spare := voting.available() > w.policy.Voters+voting.unavailable(voting.replicas) && voting.replicas > w.policy.Voters
		broken := len(voting.where(func(p *pod) bool { return p.lost && p.deleted.IsZero() })) > 0
		replaced := time.Since(w.recoveredAt) > 25*time.Second // a new standby must run for ReplaceAfter first
		return w.isolated == nil && (voting.settled() && replaced || spare && !zoneFails && !broken)
	})
	if zoneFails && w.policy.Voters > 3 { // after a rollout, two of four voters can be in one zone
		w.run(20*time.Second, nil)
	}
	w.failedAt, w.recoveredAt = time.Now(), time.Now().Add(d)
	return ok
}

// awaitProbeOfIsolated waits until a partitioned pod is unready, if there is no standby. Until then,
// the disruption budget allows the eviction of a second voter; see TestEvictionBesideAPartitionedPod.
func (w *world) awaitProbeOfIsolated() {
	w.run(time.Minute, func() bool {
		hasStandby := w.sets[0].replicas > w.policy.Voters
		return hasStandby || w.isolated == nil || !w.isolated.ready
	})
}

// rollAny rolls s with one of the usual strategies, or sometimes the permanent voters.
func (w *world) rollAny(s *workload, pick int) {
	switch voting := w.sets[0]; {
	case s != voting && pick%4 == 0:
		s = voting
	case s.stateful:
		s.unavailable, s.ungated = []func(int) int{fixed(1), quarterUp}[pick%2], pick%2 == 0
	case pick%2 == 0:
		s.surge, s.unavailable = quarterUp, quarterDown
	default:
		s.surge, s.unavailable = fixed(1), func(n int) int { return min(1, quarterDown(n)) } // 0 of three pods
	}
	w.roll(s)
}

// drain evicts the pods of a machine, and schedules none there for d.
func (w *world) drain(machine int, d time.Duration) {
	w.step("drain machine %d", machine)
	w.locked(func() {
		w.downUntil[machine] = time.Now().Add(d)
		for _, p := range w.byAddress {
			p.evicted = p.evicted || p.machine == machine
		}
	})
}

// withVictim calls fault, with the lock held, for a voter in two of three cases, and otherwise for
// any pod of s.
func (w *world) withVictim(s *workload, pick int, fault func(*pod)) {
	victims, _ := w.voters()
	w.locked(func() {
		if pick%3 == 0 || len(victims) == 0 {
			victims = s.where((*pod).active)
		}
		if len(victims) > 0 && w.sets[0].replicas >= 3 {
			fault(victims[pick/3%len(victims)])
		}
	})
}

func (w *world) crash(p *pod) {
	w.step("%s crashes", p.address)
	p.ready = false
	p.process.kill(false)
}

// slowDown makes each sync of a pod's volume take 100 ms, for d.
func (w *world) slowDown(p *pod, d time.Duration) {
	if p.volume != nil {
		w.step("the disk of %s is slow for %.0fs", p.address, d.Seconds())
		p.volume.Slow(100 * time.Millisecond)
		time.AfterFunc(d, func() { p.volume.Slow(0) })
	}
}

// isolate partitions a pod from all others for d. Its probes still reach it.
func (w *world) isolate(p *pod, d time.Duration) {
	w.step("%s is partitioned for %.0fs", p.address, d.Seconds())
	w.isolated, p.partitionedUntil = p, time.Now().Add(d)
	for _, other := range w.byAddress {
		w.cutFromIsolated(other)
	}
	time.AfterFunc(d, func() {
		w.locked(func() {
			w.isolated = nil
			w.net.Heal()
			w.setLinks(w.delay)
		})
	})
}

func (w *world) cutFromIsolated(p *pod) {
	if w.isolated != nil && w.isolated.address != p.address {
		w.net.Cut(p.address, w.isolated.address)
		w.net.Cut(w.isolated.address, p.address)
	}
}
