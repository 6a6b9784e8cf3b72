package clustertest

import "github.com/skiffdb/skiff/internal/kv/protocol"

// HasFirstRead reports whether a request, as a handler of [WithClientHandler] sees it, opens a view
// with a [protocol.FirstRead].
func HasFirstRead(method byte, payload []byte) bool {
	const plainSize = 4 + 8 + 1 // timeout, view ID, consistency
	return method == protocol.MethodOpenView && len(payload) > plainSize
}
