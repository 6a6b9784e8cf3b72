package protocol

import (
	"bytes"
	"slices"
	"testing"
)

func FuzzDecodeKeys(f *testing.F) {
	f.Add(EncodeKeys([][]byte{nil, {}, []byte("key"), make([]byte, 300)}))
	f.Add(bytes.Repeat(EncodeKeys([][]byte{{}}), maxKeys+1))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		keys, err := DecodeKeys(encoded)
		if err != nil || len(encoded) > maxKeyBytes {
			return
		}
		if again, err := DecodeKeys(EncodeKeys(keys)); err != nil || !slices.EqualFunc(again, keys, bytes.Equal) {
			t.Errorf("%d keys became %d, %v", len(keys), len(again), err)
		}
	})
}
