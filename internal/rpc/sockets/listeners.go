package sockets

import (
	"errors"
	"net"
	"sync"
)

// CloseAll closes listeners.
func CloseAll(all []net.Listener) error {
	var errs []error
	for _, l := range all {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// listeners is the merged listener that Join returns.
type listeners struct {
	all    []net.Listener
	next   chan accepted // the results of all listeners, for Accept
	closed chan struct{}
	close  func() error   // closes all listeners, once
	wg     sync.WaitGroup // one accept goroutine per listener
}

// accepted is the result of one call of Accept.
type accepted struct {
	conn net.Conn
	err  error
}

// Join merges one or more listeners into a single listener. Its Addr is the address of the first
// listener. Closing it closes all listeners.
func Join(all ...net.Listener) net.Listener {
	if len(all) == 1 {
		return all[0]
	}
	l := &listeners{all: all, next: make(chan accepted), closed: make(chan struct{})}
	l.close = sync.OnceValue(func() error {
		close(l.closed)
		err := CloseAll(all)
		l.wg.Wait()
		return err
	})
	for _, one := range all {
		l.wg.Go(func() { l.acceptFrom(one) })
	}
	return l
}

// acceptFrom forwards the connections and errors of one listener to Accept. It needs no backoff
// after an error: it blocks on the channel while the caller of Accept backs off.
func (l *listeners) acceptFrom(one net.Listener) {
	for {
		c, err := one.Accept()
		select {
		case l.next <- accepted{c, err}:
		case <-l.closed:
			if err == nil {
				_ = c.Close() // the listener is closed
			}
			return
		}
	}
}

// Accept implements net.Listener.
func (l *listeners) Accept() (net.Conn, error) {
	select {
	case a := <-l.next:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listeners) Close() error { return l.close() }

// Addr implements net.Listener.
func (l *listeners) Addr() net.Addr { return l.all[0].Addr() }
