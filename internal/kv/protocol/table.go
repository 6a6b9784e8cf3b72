package protocol

import (
	"context"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
)

// A Handler answers the requests of one method at a server.
type Handler[Server any] func(s Server, ctx context.Context, payload []byte) (reply []byte, err error)

// Table maps each method that a server knows to its handler.
type Table[Server any] map[byte]Handler[Server]

// Answer dispatches a request to its handler. The error is not encoded for the wire.
func (t Table[Server]) Answer(ctx context.Context, s Server, method byte, payload []byte) ([]byte, error) {
	handle := t[method]
	if handle == nil {
		return nil, Unknown(method)
	}
	return handle(s, ctx, payload)
}

// None is an empty request or reply.
type None = *struct{}

// Typed turns a typed function into a [Handler]. The handler decodes the request from msgpack,
// unless its type is [None], calls answer, and encodes the reply in msgpack.
func Typed[Server, Request, Reply any](answer func(Server, context.Context, Request) (Reply, error)) Handler[Server] {
	return func(s Server, ctx context.Context, payload []byte) ([]byte, error) {
		var request Request
		if _, none := any(request).(None); !none {
			switch err := msgpackutil.Unmarshal(payload, &request); {
			case errors.Is(err, ErrOldCaller):
				return nil, err
			case err != nil:
				return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
			}
		}
		return Encode(answer(s, ctx, request))
	}
}

// NoRequest adapts a function that takes no request for Typed.
func NoRequest[Server, Reply any](
	answer func(Server, context.Context) (Reply, error),
) func(Server, context.Context, None) (Reply, error) {
	return func(s Server, ctx context.Context, _ None) (Reply, error) { return answer(s, ctx) }
}

// NoReply adapts a function that returns only an error for Typed.
func NoReply[Server, Request any](
	do func(Server, context.Context, Request) error,
) func(Server, context.Context, Request) (struct{}, error) {
	return func(s Server, ctx context.Context, request Request) (struct{}, error) {
		return struct{}{}, do(s, ctx, request)
	}
}
