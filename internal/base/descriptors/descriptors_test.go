package descriptors

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestPlan(t *testing.T) {
	for _, limit := range []int{0, 64, 256, 1024, 1 << 20, unlimited} {
		p := plan(limit)
		if p.Clients < 8 || p.Arriving < 2 || p.HTTP < 2 || p.Tables < 4 {
			t.Errorf("limit %d: a share of %+v is below its minimum", limit, p)
		}
		if p.Arriving > 10_000 {
			t.Errorf("%d: %+v: connections without a handshake could use too much memory", limit, p)
		}
		if n := p.TablesPerStore(); n > p.Tables || p.Tables >= 1000 && 2*n > p.Tables {
			t.Errorf("%d: %+v: a store may open %d tables", limit, p, n)
		}
		if all := p.Clients + p.Arriving + p.HTTP + p.Tables + reserve; limit >= 64 && all > limit {
			t.Errorf("limit %d: the shares of %+v exceed the limit", limit, p)
		}
	}
}

func TestAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		exhausted := &fs.PathError{Op: "open", Path: "x", Err: syscall.EMFILE}
		begun, tries := time.Now(), 0
		err := AwaitDone(func() error {
			tries++
			if time.Since(begun) < awaitTimeout/2 {
				return exhausted
			}
			return fs.ErrExist
		})
		if err != fs.ErrExist || tries < 10 || tries > 100 {
			t.Errorf("after %d tries: got %v, want ErrExist after 10 to 100 tries", tries, err)
		}
		begun = time.Now()
		err = AwaitDone(func() error { return exhausted })
		if took := time.Since(begun); !errors.Is(err, syscall.EMFILE) || took < awaitTimeout || took > awaitTimeout+lastWait {
			t.Errorf("after %v: got %v, want EMFILE after awaitTimeout", took, err)
		}
	})
}
