package protocol

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// An error matches the same sentinels however often it is forwarded.
func FuzzDecodeError(f *testing.F) {
	for code := range remoteErrors {
		f.Add("text", []byte{byte(code)})
	}
	f.Add("text", []byte{3, 20, 255, 0})
	f.Add("text", []byte{5, 10})
	f.Add("text", []byte{11, 11, 255})

	f.Fuzz(func(t *testing.T, text string, codes []byte) {
		err := DecodeError(&wire.RemoteError{Message: text, Detail: codes})
		again := DecodeError(EncodeError(err))
		sent, _, _ := bytes.Cut(codes, []byte{0}) // the problems follow

		for code, known := range remoteErrors {
			if known == nil {
				continue
			}
			if errors.Is(err, known) != errors.Is(again, known) {
				t.Errorf("codes %v: %v, then %v", codes, err, again)
			}
			if slices.Contains(sent, byte(code)) && !IsLevelDB(err) && !errors.Is(err, known) {
				t.Errorf("codes %v: %v is not %v", codes, err, known)
			}
		}

		if err.Error() != again.Error() {
			t.Errorf("%q became %q", err, again)
		}
	})
}

// FuzzReplies decodes the replies that are not in msgpack.
func FuzzReplies(f *testing.F) {
	f.Add(EncodeVersioned([]byte("v"), 300))
	f.Add(EncodeBool(true))
	f.Add(WithLeader("a", command.EncodeResult(command.Result{Index: 3})))
	f.Fuzz(func(t *testing.T, reply []byte) {
		if value, version, err := DecodeVersioned(reply, nil); err == nil && !bytes.Equal(EncodeVersioned(value, version), reply) {
			t.Errorf("%x: got %x@%d, want an error or a value that encodes to the input", reply, value, version)
		}
		if yes, err := DecodeBool(reply, nil); err == nil && yes != bytes.Equal(reply, []byte{1}) {
			t.Errorf("%x: got %t, want an error or %t", reply, yes, !yes)
		}
		leader, result, err := CutLeader(reply)
		if err == nil && !bytes.Equal(slices.Concat([]byte{byte(len(leader))}, []byte(leader), result), reply) {
			t.Errorf("%x: got %q and %x, want an error or a value that encodes to the input", reply, leader, result)
		}
	})
}
