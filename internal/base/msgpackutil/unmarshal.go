// Package msgpackutil decodes untrusted msgpack, from peers, clients and disk, with bounded
// allocations.
package msgpackutil

import (
	"bytes"
	"fmt"
	"io"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Limits on the structure of a message.
const (
	maxNesting = 8
	maxItems   = 1 << 20
)

// Unmarshal checks a message's structure, and then decodes it. On its own, msgpack.Unmarshal would
// allocate as many elements as an array header claims, and would recurse into nested items until
// the stack overflows.
func Unmarshal(b []byte, v any) error {
	if err := checkShape(b); err != nil {
		return err
	}
	return msgpack.Unmarshal(b, v)
}

// checkShape walks the first msgpack value in b without decoding it. It returns an error if the
// value is truncated, or exceeds maxNesting or maxItems.
func checkShape(b []byte) error {
	src := bytes.NewReader(b) // the decoder does not read ahead in a bytes.Reader
	d := msgpack.NewDecoder(src)
	open := []int{1} // remaining items at each nesting level
	for items := 0; len(open) > 0; {
		last := len(open) - 1
		if open[last] == 0 {
			open = open[:last]
			continue
		}
		open[last]--
		n, err := nextItem(d, src)
		items++
		switch {
		case err != nil:
			return err
		case n < 0 || n > src.Len() || items > maxItems: // each item takes at least one byte
			return fmt.Errorf("msgpack: item count exceeds the message size or the limit of %d", maxItems)
		case n > 0 && len(open) >= maxNesting:
			return fmt.Errorf("msgpack: nested more than %d deep", maxNesting)
		case n > 0:
			open = append(open, n)
		}
	}
	return nil
}

// nextItem consumes a scalar item, or the header of an array or map. It returns the number of child
// items that follow.
func nextItem(d *msgpack.Decoder, src *bytes.Reader) (int, error) {
	code, err := d.PeekCode()
	switch {
	case err != nil:
		return 0, err
	case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
		return d.DecodeArrayLen()
	case msgpcode.IsFixedMap(code), code == msgpcode.Map16, code == msgpcode.Map32:
		n, err := d.DecodeMapLen()
		return 2 * n, err
	case msgpcode.IsString(code), msgpcode.IsBin(code):
		n, err := d.DecodeBytesLen()
		return 0, skip(src, n, err)
	case msgpcode.IsExt(code):
		_, n, err := d.DecodeExtHeader()
		return 0, skip(src, n, err)
	}
	return 0, d.Skip()
}

// skip skips n bytes, unless err, the error from reading n, is set. The decoder's own Skip would
// allocate memory for them.
func skip(src *bytes.Reader, n int, err error) error {
	if err == nil && (n < 0 || n > src.Len()) {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		_, err = src.Seek(int64(n), io.SeekCurrent)
	}
	return err
}
