package protocol

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
)

// Clients and nodes of different versions must agree on these bytes.
func TestEncodingOfFirstResult(t *testing.T) {
	const index = "\x00\x00\x00\x00\x00\x00\x00\x07"
	for _, test := range []struct {
		reply, encoded string
		err            error
	}{
		{reply: "value", encoded: index + "\x00value"},
		{err: leveldb.ErrNotFound, encoded: index + "\x01\x83\xa4Code\xcd\x00\x00\xa7Message\xb2leveldb: not found\xa6Detail\xc4\x01\x09"},
	} {
		if got := WithFirstResult([]byte(index), []byte(test.reply), test.err); string(got) != test.encoded {
			t.Errorf("got %q, want %q", got, test.encoded)
		}
		if reply, err := FirstResult([]byte(test.encoded)); string(reply) != test.reply || DecodeError(err) != test.err {
			t.Errorf("got %q, %v, want %q, %v", reply, err, test.reply, test.err)
		}
	}
	for _, malformed := range []string{"", index, index + "\x01", index + "\x01\x83", index + "\x02\x80"} {
		if reply, err := FirstResult([]byte(malformed)); err != ErrMalformed {
			t.Errorf("%q: got %q, %v, want ErrMalformed", malformed, reply, err)
		}
	}
}
