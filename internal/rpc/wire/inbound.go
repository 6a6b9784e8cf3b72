package wire

import (
	"context"
	"time"
)

// aliveEvery is the interval between alive frames, which a side sends while it is receiving a
// frame, or while backpressure keeps it from reading.
const aliveEvery = 200 * time.Millisecond

// inbound wraps the net.Conn for the read loop. It enforces Config.IdleTimeout between frames, and
// Config.ReadTimeout within a frame.
type inbound struct {
	c             *Conn
	inFrame       bool      // the first byte of a frame has arrived
	frameDeadline time.Time // when that frame must be complete; zero if not set yet
	deadline      time.Time // the read deadline currently set on the net.Conn
	lastAlive     time.Time // when the latest alive frame was sent
}

// resetFrame records that the reader is between two frames.
func (in *inbound) resetFrame() {
	in.inFrame = false
	in.frameDeadline = time.Time{}
}

// Read reads from the connection under the idle timeout or the frame's deadline. While a frame is
// arriving, it also tells the peer that this side is alive.
func (in *inbound) Read(p []byte) (int, error) {
	if err := in.setDeadline(); err != nil {
		return 0, err
	}
	n, err := in.c.nc.Read(p)
	in.c.received.Add(int64(n))
	if in.inFrame && err == nil {
		in.sendAlive()
	}
	return n, err
}

// setDeadline sets the read deadline: ReadTimeout for a frame that is arriving, and IdleTimeout
// between frames. The idle deadline may be up to a quarter too early, so that it need not be moved
// at each Read.
func (in *inbound) setDeadline() error {
	want := in.deadline
	idle := in.c.cfg.IdleTimeout
	switch {
	case in.inFrame && in.frameDeadline.IsZero():
		in.frameDeadline = time.Now().Add(in.c.cfg.ReadTimeout)
		want = in.frameDeadline
	case in.inFrame: // keep the frame's deadline
	case idle == 0: // no idle timeout
		want = time.Time{}
	default:
		now := time.Now()
		if remaining := in.deadline.Sub(now); remaining < idle*3/4 || remaining > idle {
			want = now.Add(idle)
		}
	}
	if want.Equal(in.deadline) {
		return nil
	}
	in.deadline = want
	return in.c.nc.SetReadDeadline(want)
}

// sendAlive sends an alive frame, at most once per aliveEvery. While much of the peer's data is in
// transit, its pings queue behind that data, so the peer has no other way to see progress.
func (in *inbound) sendAlive() {
	if now := time.Now(); now.Sub(in.lastAlive) >= aliveEvery {
		in.lastAlive = now
		in.c.queue.putNow(frame{typ: frameAlive})
	}
}

// whileSendingAlive calls wait, which blocks the reader, and sends alive frames until wait returns.
// It calls onAlive after each alive frame.
func (c *Conn) whileSendingAlive(onAlive func(), wait func(context.Context) error) error {
	waited := make(chan struct{})
	defer close(waited)
	c.wg.Go(func() {
		ticker := time.NewTicker(aliveEvery)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				c.queue.putNow(frame{typ: frameAlive})
				onAlive()
			case <-waited:
				return
			}
		}
	})
	return wait(c.ctx)
}
