package records

import (
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
)

// ExpiryAt returns the expiry of the current key of an iterator from a DB or a Snapshot.
func ExpiryAt(it iterator.Iterator) skiff.Expiry {
	if expiring, ok := it.(interface{ Expiry() skiff.Expiry }); ok {
		return expiring.Expiry()
	}
	return skiff.ExpiryNone
}

// takeExpiry removes and returns the optional field "expires", as [AppendJSON] writes it.
func (f Fields) takeExpiry() (skiff.Expiry, error) {
	text, given, err := f.Text("expires")
	if err != nil || !given {
		return skiff.ExpiryNone, err
	}

	for _, e := range []skiff.Expiry{skiff.ExpiryNone, skiff.ExpiryLeased, skiff.ExpiryUnknown} {
		if text == e.String() {
			return e, nil
		}
	}
	deadline, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, fmt.Errorf(
			`"expires" is %.100q; want a time such as "2030-01-31T12:00:00Z", "lease", "unknown" or "never"`, text)
	}
	return skiff.ExpiresAt(deadline), nil
}
