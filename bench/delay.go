package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// listenPorts returns the ports on which members must listen, so that their peers reach them at the
// advertised ports. If the cluster has a round trip, a delaying proxy connects the two.
func (c *cluster) listenPorts(advertised []int) ([]int, error) {
	if c.roundTrip == 0 {
		return advertised, nil
	}
	ports, err := freeport.Find(len(advertised))
	if err != nil {
		return nil, err
	}

	for i, port := range advertised {
		l, err := net.Listen("tcp", loopback(port))
		if err != nil {
			return nil, err
		}
		c.add(startProxy(l, loopback(ports[i]), c.roundTrip/2))
	}
	return ports, nil
}

// startProxy forwards the connections of l to an address, with a delay in each direction.
func startProxy(l net.Listener, to string, delay time.Duration) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close() // the member has not started yet
				continue
			}
			running.Go(func() { relay(ctx, in, out, delay) })
			running.Go(func() { relay(ctx, out, in, delay) })
		}
	})

	return func() error {
		defer running.Wait()
		cancel()
		return l.Close()
	}
}

// relay copies one direction of a connection with a delay, and then closes its destination.
func relay(ctx context.Context, from, to net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}

	defer context.AfterFunc(ctx, func() { _, _ = from.Close(), to.Close() })()

	queue := make(chan chunk, 4096)
	go func() {
		defer close(queue)
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			queue <- chunk{slices.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()

	for c := range queue {
		time.Sleep(time.Until(c.due))
		_, _ = to.Write(c.data) // after an error, the other direction closes from
	}
	_ = to.Close()
}
