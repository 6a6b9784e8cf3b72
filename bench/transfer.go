package main

import (
	"fmt"
	"os"
)

// transferResult measures a snapshot transfer to one of three members, which restarts without any
// data while there are no writes. Seconds is the time from the exec of its process until a local
// read returns the last written key.
type transferResult struct {
	Seconds              float64 `json:"seconds,omitempty"`
	BytesWritten         uint64  `json:"bytes_written,omitempty"` // by the receiver, including its replies
	ReceiverPeakRSSBytes uint64  `json:"receiver_peak_rss_bytes,omitempty"`
	SenderRSSBytes       uint64  `json:"sender_rss_bytes,omitempty"` // before the transfer
	SenderPeakRSSBytes   uint64  `json:"sender_peak_rss_bytes,omitempty"`
}

// measureTransfer measures snapshot transfers. It makes Skiff truncate its log, so that the member
// cannot catch up from the log instead. raft-wal still serves truncated entries as long as their 64
// MiB segment file exists, so the writes must exceed one segment (fillWrites). etcd keeps 5,000
// entries by default, which is fewer than fillTail. Skiff sends at its default rate limit of 64
// MiB/s; etcd has no limit.
func measureTransfer(keys int, system, dir string) (r transferResult, err error) {
	g, err := openGroup(system, dir, 3, func(o *memberOptions) { o.shortLog = true })
	if err != nil {
		return r, err
	}
	defer g.close()
	if err := g.withClient(func(c groupClient) error { return g.fill(c, keys) }); err != nil {
		return r, err
	}

	runs, err := repeat(func() (transferResult, error) { return measureTransferOnce(g, keys) })
	if err != nil {
		return r, fmt.Errorf("snapshot transfer: %w", err)
	}

	return transferResult{
		Seconds:              medianOf(runs, func(r transferResult) float64 { return r.Seconds }),
		BytesWritten:         medianOf(runs, func(r transferResult) uint64 { return r.BytesWritten }),
		ReceiverPeakRSSBytes: medianOf(runs, func(r transferResult) uint64 { return r.ReceiverPeakRSSBytes }),
		SenderRSSBytes:       medianOf(runs, func(r transferResult) uint64 { return r.SenderRSSBytes }),
		SenderPeakRSSBytes:   medianOf(runs, func(r transferResult) uint64 { return r.SenderPeakRSSBytes }),
	}, nil
}

func measureTransferOnce(g *group, keys int) (transferResult, error) {
	sender, lost, err := g.wipeFollower(keys)
	if err != nil {
		return transferResult{}, err
	}
	return g.refill(sender, lost)
}

// wipeFollower stops a follower, removes its data, and prepares the others to send it a snapshot.
func (g *group) wipeFollower(keys int) (leader, lost int, err error) {
	if leader, err = g.leader(); err != nil {
		return 0, 0, err
	}

	lost = (leader + 1) % len(g.members)
	if err := g.members[lost].stop(); err != nil {
		return 0, 0, err
	}
	if err := os.RemoveAll(g.options[lost].dir); err != nil {
		return 0, 0, err
	}
	return leader, lost, g.withClient(func(c groupClient) error { return g.prepareTransfer(c, lost, keys) })
}

// refill starts the member that has lost its data, and waits until it has the state again.
func (g *group) refill(sender, lost int) (r transferResult, err error) {
	s := g.members[sender]
	if err := s.resetPeak(); err != nil {
		return r, err
	}
	before, err := s.use()
	if err != nil {
		return r, err
	}

	if err := g.start(lost); err != nil {
		return r, err
	}
	took, err := g.members[lost].awaitStage("local")
	if err != nil {
		return r, err
	}

	receiver, err := g.members[lost].use()
	if err != nil {
		return r, err
	}
	after, err := s.use()
	if err != nil {
		return r, err
	}

	if _, err := g.members[lost].awaitStage("linearizable"); err != nil {
		return r, err
	}
	// A new etcd member becomes ready only after another write.
	err = g.withClient(g.sync)
	return transferResult{
		Seconds:              took.Seconds(),
		BytesWritten:         receiver.written,
		ReceiverPeakRSSBytes: receiver.peakRSS,
		SenderRSSBytes:       before.rss,
		SenderPeakRSSBytes:   after.peakRSS,
	}, err
}

// prepareTransfer truncates the log of the other members, so that the member without data needs a
// snapshot, and lets it join again.
func (g *group) prepareTransfer(c groupClient, lost, keys int) error {
	if err := writeSingly(c, keys, sizeRunWrites); err != nil {
		return err
	}

	o := &g.options[lost]
	if o.system == "etcd" {
		o.existing = true
		if err := replaceEtcdMember(*o); err != nil {
			return err
		}
	} else {
		for _, m := range without(g.members, lost) {
			if _, err := m.exec("snapshot"); err != nil {
				return err
			}
		}
	}

	last, err := g.mark(c)
	o.await = last
	return err
}
