package rpc

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// A client can fail over to another node, so it does not wait long for a node that is frozen or
// disconnected. If a request is pending and nothing at all has arrived for a short time, the client
// pings the node. If still nothing arrives, it closes the connection. The pending requests fail,
// and are retried on the next node.
//
// A slow node must not be mistaken for a dead node. Any received byte proves that the node is
// alive: part of a large value, or an alive frame, which a node sends while it receives a large
// request or is too busy to read. After abandoning a node, the client gives the other nodes more
// time, until one of them replies promptly. If all nodes are slow, or the client itself is,
// switching between nodes only makes things worse.

// idleDetector measures how long a client's connection has received nothing. All its times are
// sampled when Pool.watch calls keepWaiting.
type idleDetector struct {
	pool *Pool
	conn *Conn

	received     int64     // bytes received so far
	heardAt      time.Time // when received last grew
	pingedAt     time.Time // when the node was pinged; zero if not since heardAt
	lastFinished time.Time // when the last call finished; see Conn.waiting
	pendingSince time.Time // since when requests have been pending without any finishing
}

// checksPerTimeout is how often a client checks a connection per ClientConfig.Timeout.
const checksPerTimeout = 8

func (p *Pool) newIdleDetector(conn *Conn) *idleDetector {
	now := time.Now()
	return &idleDetector{pool: p, conn: conn, heardAt: now, pendingSince: now}
}

// keepWaiting is a client's periodic liveness check of a node. It pings a node that has sent
// nothing for a while. It returns false if nothing arrives after that ping either.
func (d *idleDetector) keepWaiting() bool {
	now := time.Now()
	if received := d.conn.Received(); received != d.received {
		prompt := d.pingedAt.IsZero() || now.Sub(d.pingedAt) < d.pool.dialer.timeout/2
		if prompt {
			d.pool.abandoned.Store(0) // resets the backoff of pingTimeout
		}
		d.received = received
		d.heardAt = now
		d.pingedAt = time.Time{}
	}
	pending, lastFinished := d.conn.waiting()
	if !pending || lastFinished != d.lastFinished {
		d.lastFinished = lastFinished
		d.pendingSince = now
	}
	switch {
	case d.pingedAt.IsZero() && now.Sub(d.heardAt) >= d.pingDelay(pending):
		d.pingedAt = now
		d.pool.wg.Go(d.ping)
	case !d.pingedAt.IsZero() && now.Sub(d.pingedAt) >= sched.Extend(d.pool.pingTimeout()):
		d.pool.abandoned.Add(1)
		return false
	}
	return true
}

// pingDelay returns how long the connection may receive nothing before the node is pinged. The
// delay grows while requests stay pending at a node that replies to its pings.
func (d *idleDetector) pingDelay(pending bool) time.Duration {
	timeout := d.pool.dialer.timeout
	if !pending {
		return timeout
	}
	aliveWhilePending := d.heardAt.Sub(d.pendingSince)
	return min(max(aliveWhilePending, timeout/4), timeout)
}

func (d *idleDetector) ping() {
	ctx, cancel := sched.WithTimeout(context.Background(), d.pool.dialer.timeout)
	defer cancel()
	_ = d.conn.Ping(ctx) // keepWaiting sees the reply as received bytes
}

// pingTimeout returns how long a client waits for any data after a ping. If another node is known,
// it starts at half of the timeout, and doubles with each abandoned node up to twice the timeout.
func (p *Pool) pingTimeout() time.Duration {
	if !p.knowsOtherNode() {
		return p.dialer.timeout
	}
	doublings := min(p.abandoned.Load(), 2)
	return (p.dialer.timeout / 2) << doublings
}
