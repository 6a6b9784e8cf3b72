package consensus

import (
	"bufio"
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// maxProbes limits the heartbeats in flight on a probeStream.
const maxProbes = 16

// probeStream is a connection on which the [prober] sends heartbeats without waiting for the replies
// to earlier ones, so that read rounds can overlap. It stays open for the rest of the term, because
// a dial would cost a rare read several round trips.
//
// It speaks the protocol of raft's transport, but does not use its pipeline. That would take the
// connection of raft's own heartbeats out of the pool.
type probeStream struct {
	t      *Transport
	to     probeTarget
	wanted <-chan struct{} // requests a further heartbeat

	conn    net.Conn
	sent    chan Ack // the heartbeats in flight; replies arrive in this order
	replied bool     // the connection has worked; valid after run
}

// run sends one heartbeat, and then further ones on request. It returns an error if the connection
// fails, and nil if this member may send no more.
func (s *probeStream) run() (err error) {
	if !s.maySend() {
		return nil
	}
	if s.conn, err = s.t.network.Dial(s.t.ctx, string(s.to.address)); err != nil {
		return err
	}
	s.sent = make(chan Ack, maxProbes-2) // send and receive each hold one more
	ctx, fail := context.WithCancelCause(s.t.ctx)
	var receiving sync.WaitGroup
	receiving.Go(func() { fail(s.receive()) })
	err = s.send(ctx)
	close(s.sent)
	_ = s.conn.Close() // interrupts receive; nothing depends on unsent data
	receiving.Wait()
	return err
}

func (s *probeStream) maySend() bool { return s.t.member.MayLead(s.to.term) == nil }

// send writes the heartbeats, and keep-alives while the follower is a member.
func (s *probeStream) send(ctx context.Context) error {
	keepalive := time.NewTicker(max(s.t.config.Timeout/2, 1)) // idle connections last for at least Timeout
	defer keepalive.Stop()
	for s.maySend() {
		heartbeat := s.t.Acks.begin(s.to.term)
		request, err := encodeHeartbeat(s.t.header(), heartbeat)
		if err != nil {
			return err
		}
		if err := s.conn.SetWriteDeadline(heartbeat.Sent.Add(s.t.config.Timeout)); err != nil {
			return err
		}
		if _, err := s.conn.Write(request); err != nil {
			return err
		}
		select {
		case s.sent <- heartbeat:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		select {
		case <-s.wanted:
		case <-keepalive.C:
			if !s.t.member.MayWait(s.to.id, s.to.term) {
				return nil
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// receive records each reply under the sequence number that its heartbeat got before it was sent. A
// reply therefore confirms no round that began later.
func (s *probeStream) receive() error {
	decoder := codec.NewDecoder(bufio.NewReader(s.conn), msgpack)
	for heartbeat := range s.sent {
		if err := s.conn.SetReadDeadline(time.Now().Add(sched.Extend(s.t.config.Timeout))); err != nil {
			return err
		}
		accepted, errorText, err := decodeAnswer(decoder)
		if err != nil {
			return err
		}
		s.replied = true
		if errorText != "" {
			err = errors.New(errorText)
		}
		s.t.recordLiveness(s.to.id, heartbeat, err)
		if accepted {
			s.t.Acks.record(s.to.id, heartbeat)
		}
	}
	return nil
}
