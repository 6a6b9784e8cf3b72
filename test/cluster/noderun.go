package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// nodeRun is one run of a node, from its start until it stops, with a client handle for that run.
// Once the run is over, the handle cannot reach any node, not even the restarted node.
type nodeRun struct {
	outside
	connecting sync.WaitGroup
	handle     atomic.Pointer[skiff.DB] // nil until the node responds
	over       context.Context
	end        context.CancelFunc
	ended      time.Time // set by retired.add
}

func newNodeRun(address string) *nodeRun {
	l := &nodeRun{}
	l.over, l.end = context.WithCancel(context.Background())
	l.connecting.Go(func() { l.connect(address) })
	return l
}

// connect creates the handle. It retries for as long as the node is unreachable.
func (l *nodeRun) connect(address string) {
	for l.over.Err() == nil {
		ctx, cancel := context.WithTimeout(l.over, 5*time.Second)
		db, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{
			Pin:        true,
			Transport:  l,
			RetryCount: 6, // the node may be down permanently
		})
		cancel()
		if err == nil {
			l.handle.Store(db)
			return
		}
		syncutil.Sleep(l.over, 20*time.Millisecond)
	}
}

// Dial implements skiff.Transport.
func (l *nodeRun) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	if l.over.Err() != nil {
		return nil, fmt.Errorf("dial %s, which has stopped: %w", address, syscall.ECONNREFUSED)
	}
	return outside{}.Dial(ctx, address)
}

// retired holds finished runs whose handles may still be in use.
type retired []*nodeRun

// longestHold is longer than any use of a handle.
const longestHold = 3 * time.Minute

// add retires a finished run, and closes the handles that were retired more than longestHold ago.
func (r *retired) add(l *nodeRun) error {
	l.end()
	l.ended = time.Now()
	*r = append(*r, l)

	var errs []error
	for len(*r) > 0 && time.Since((*r)[0].ended) > longestHold {
		errs = append(errs, (*r)[0].close())
		*r = (*r)[1:]
	}
	return errors.Join(errs...)
}

// close closes all handles.
func (r retired) close() error {
	var errs []error
	for _, l := range r {
		errs = append(errs, l.close())
	}
	return errors.Join(errs...)
}

func (l *nodeRun) close() error {
	l.end()
	l.connecting.Wait()
	if db := l.handle.Load(); db != nil {
		return db.Close()
	}
	return nil
}
