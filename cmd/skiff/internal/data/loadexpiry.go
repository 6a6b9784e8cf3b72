package data

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/skiffdb/skiff"
)

// loadExpiries decides what becomes of the records that expire, and counts them.
type loadExpiries struct {
	revive bool // --revive
	// unmarked means that the input is a dump or a backup that may not mark its expiring keys.
	unmarked bool

	// The cluster's time, and when it was read. This machine's clock may be wrong.
	clusterTime, readAt time.Time
	clockErr            error

	overdue, leased, unknown int64
}

// admit returns the expiry with which a record is written, unless the record is skipped.
func (l *loader) admit(ctx context.Context, e skiff.Expiry) (written skiff.Expiry, admitted bool, err error) {
	x := &l.o.expiries
	deadline, hasDeadline := e.Deadline()
	switch {
	case e == skiff.ExpiryLeased && !x.revive:
		x.leased++
		return 0, false, nil
	case e == skiff.ExpiryUnknown:
		x.unknown++
	}
	if !hasDeadline {
		return skiff.ExpiryNone, true, nil
	}

	now, err := l.now(ctx)
	if err != nil {
		return 0, false, err
	}
	if !now.Before(deadline) {
		x.overdue++
		return 0, false, nil
	}

	if l.o.ttl.Given() {
		return skiff.ExpiryNone, true, nil // the handle decides
	}
	return e, true, nil
}

// now returns the cluster's time. Only the first call asks the cluster.
func (l *loader) now(ctx context.Context) (time.Time, error) {
	x := &l.o.expiries
	if x.readAt.IsZero() {
		ctx, cancel := context.WithTimeout(ctx, l.o.timeout)
		defer cancel()
		x.clusterTime, x.clockErr = l.db.Now(ctx)
		x.readAt = time.Now()
	}
	return x.clusterTime.Add(time.Since(x.readAt)), x.clockErr
}

// print says which keys were skipped or made permanent. hasTTL means that --ttl is given.
func (x *loadExpiries) print(w io.Writer, hasTTL bool) {
	const advice = "'skiff restore' keeps TTLs, and 'skiff load --ttl' sets one for all keys"
	if x.overdue > 0 {
		fmt.Fprintf(w, "skipped %d keys whose deadlines have passed\n", x.overdue)
	}
	if x.leased > 0 {
		fmt.Fprintf(w, "skipped %d keys that had a lease; --revive loads them as permanent keys\n", x.leased)
	}

	switch {
	case hasTTL:
	case x.unmarked:
		fmt.Fprintln(w, "keys that had a TTL never expire, unless their records have a deadline: "+advice)
	case x.unknown > 0:
		fmt.Fprintf(w, "%d keys with an unknown deadline are now permanent: %s\n", x.unknown, advice)
	}
}
