package fleet_test

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/node/testhook"
)

// drill fails a pod of the Deployment s, and gives its address to a restore drill: a node that was
// restored from a backup of the fleet. The drill is partitioned for d, which it cannot tell from a
// fleet without a leader. The fleet must keep serving.
func (w *world) drill(s *workload, pick int, d time.Duration) {
	file := w.backup()
	if file == nil {
		w.fail("call", "no pod delivers a backup")
		return
	}

	p := w.replaceByDrill(s, pick)
	if p == nil {
		return
	}
	defer w.locked(func() { w.remove(p) })

	node, err := w.restoreDrill(p, file)
	if err != nil {
		w.fail("drill", "%v", err)
		return
	}

	// A drill that serves unnoticed at a voter's address is a takeover, and rightly stops the fleet.
	voters, _ := w.voters()
	mayVote := len(voters) == 0 || slices.Contains(voters, p)
	startsPartitioned := !mayVote && pick/7%2 == 0
	if startsPartitioned {
		w.locked(func() { w.isolate(p, d) })
	}

	if err := node.Start(context.Background()); err != nil {
		w.fail("drill", "%v", err)
		return
	}
	defer func() { _ = node.Stop(testhook.Crash()) }() // its data is discarded

	if !startsPartitioned {
		w.awaitRefusal(node)
		w.locked(func() { w.isolate(p, d) })
	}
	w.run(d+10*time.Second, nil)

	if !startsPartitioned && node.Stats().Ready && w.isMember(p.address) {
		w.fail("drill", "%s serves, although the fleet lists it and could reach it at its start", p.address)
	}
}

// backup returns a backup of the fleet, or nil if no node delivers one.
func (w *world) backup() []byte {
	for _, node := range w.live() {
		var file bytes.Buffer
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		_, err := node.DB().Cluster().Backup(ctx, &file)
		cancel()

		if err == nil {
			return file.Bytes()
		}
	}
	return nil
}

// replaceByDrill fails a running pod of s, and returns a new pod with its address. That pod belongs
// to no workload of the fleet. It is nil if no pod of s runs.
func (w *world) replaceByDrill(s *workload, pick int) *pod {
	w.mu.Lock()
	defer w.mu.Unlock()

	victims := s.where(func(p *pod) bool { return p.runs() && p.ready })
	if len(victims) == 0 {
		return nil
	}
	victim := victims[pick%len(victims)]

	w.step("%s is lost, and a drill gets its address", victim.address)
	w.lose(victim, 0)
	w.remove(victim)
	w.freeIPs = slices.DeleteFunc(w.freeIPs, func(address string) bool { return address == victim.address })

	p := &pod{
		set:     &workload{name: "drill", options: func() skiff.Options { return skiff.Options{} }},
		address: victim.address,
		machine: victim.machine,
		created: time.Now(),
	}
	w.byAddress[p.address] = p
	return p
}

// restoreDrill restores a backup for p, and returns its node, which has not started. The checks of
// the fleet ignore that node, because it is not p.process.
func (w *world) restoreDrill(p *pod, file []byte) (*skiff.Node, error) {
	dir := filepath.Join(w.t.TempDir(), "drill")
	if _, err := backup.Restore(context.Background(), bytes.NewReader(file), p.address, dir); err != nil {
		return nil, err
	}

	return skiff.New(p.address, skiff.Options{
		Dir:       dir,
		TLS:       w.tls,
		Transport: transport{w.net.Host(p.address), w, &container{}},
	})
}

// awaitRefusal waits until a drill has been refused, or serves.
func (w *world) awaitRefusal(drill *skiff.Node) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	if err := drill.WaitReady(ctx); err != nil && !errors.Is(err, skiff.ErrPeersDisagree) {
		w.fail("drill", "%s: got %v, want ErrPeersDisagree", drill.Address(), err)
	}
}

// isMember reports whether the leader lists address.
func (w *world) isMember(address string) bool {
	_, members := w.voters()
	return slices.ContainsFunc(members, func(m skiff.Member) bool { return m.Address == address })
}
