package client

import (
	"bytes"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// Only writes have a limit on keys, so a read can name a key that fits into no request. Such a key
// does not exist. The client still asks the node about the key's first bytes, so that the read fails
// as any other would without the permission or without a leader.
const (
	// longKey exceeds every stored key: MaxKeySize is at most 32 MiB, and a mirror adds 1 KiB.
	longKey = 33 << 20
	// permissionBytes is how much of a key decides the permission: all roles fit into 1 MiB.
	permissionBytes = 1 << 20
)

func isLong(key []byte) bool { return len(key) > longKey }

// shorten cuts the bound of a range. The result compares to every stored key as the bound does.
func shorten(bound []byte) []byte { return bound[:min(len(bound), longKey)] }

// hasLongPrefix reports whether all keys in r begin with a prefix that is longer than any stored key.
func hasLongPrefix(r util.Range) bool {
	return isLong(r.Start) && bytes.HasPrefix(r.Limit, shorten(r.Start))
}

// checkRequestSize refuses a request for which a node would close the connection. That would look
// like a failure of the node, and cause retries.
func checkRequestSize(payload []byte) error {
	const limit = protocol.MaxMessage - 64 // leaves room for the frame's header and the deadline
	if len(payload) > limit {
		return errs.WithCause(errs.ErrTooLarge, fmt.Errorf("request of %d bytes, the limit is %d", len(payload), limit))
	}
	return nil
}
