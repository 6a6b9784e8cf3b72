package client

import (
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// An attempt sends its command a second time only to a node that has not understood the first request.
func TestSubmitChoosesTheMethod(t *testing.T) {
	const first, again = protocol.MethodSubmit, protocol.MethodResubmit
	for _, test := range []struct {
		name    string
		counted bool
		reply   error // to the first request
		want    []byte
	}{
		{name: "a first attempt", want: []byte{first}},
		{name: "a retry", counted: true, want: []byte{again}},
		{name: "a failed retry", counted: true, reply: &wire.RemoteError{Message: "no leader"}, want: []byte{again}},
		{name: "a lost reply", counted: true, reply: wire.ErrConnLost, want: []byte{again}},
		{
			name:    "a node of 0.20.0",
			counted: true,
			reply:   &wire.RemoteError{Message: "malformed request: method 73"},
			want:    []byte{again, first},
		},
	} {
		var got []byte
		_, _ = submit(test.counted, func(method byte) ([]byte, error) {
			got = append(got, method)
			return nil, test.reply
		})
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got the methods %v, want %v", test.name, got, test.want)
		}
	}
}
