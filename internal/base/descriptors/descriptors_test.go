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

		// The minimums are the shares of 16 descriptors, which plan divides under the lowest limits.
		if p.Clients < 8 {
			t.Errorf("limit %d: Clients is %d, want at least 8", limit, p.Clients)
		}
		if p.Arriving < 2 {
			t.Errorf("limit %d: Arriving is %d, want at least 2", limit, p.Arriving)
		}
		if p.HTTP < 2 {
			t.Errorf("limit %d: HTTP is %d, want at least 2", limit, p.HTTP)
		}
		if p.Tables < 4 {
			t.Errorf("limit %d: Tables is %d, want at least 4", limit, p.Tables)
		}

		if p.Arriving > 10_000 { // more connections without a handshake could use too much memory
			t.Errorf("limit %d: Arriving is %d, want at most 10,000", limit, p.Arriving)
		}
		if n := p.TablesPerStore(); n > p.Tables || p.Tables >= 1000 && 2*n > p.Tables {
			t.Errorf("limit %d: a store may open %d of %d tables, want at most all, and at most half of 1,000 or more",
				limit, n, p.Tables)
		}
		if all := p.Clients + p.Arriving + p.HTTP + p.Tables + reserve; limit >= 64 && all > limit {
			t.Errorf("limit %d: the shares %+v and the reserve add up to %d, want at most the limit", limit, p, all)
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
