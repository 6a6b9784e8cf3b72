package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

const (
	// maxHeader limits the size of an encoded header (type head). Its only large parts are the Raft
	// configuration and NextTerms.
	maxHeader = 1 << 20
	// maxToken limits the size of the token that identifies a received state. The Raft transport
	// carries at most 64 bytes.
	maxToken = 64
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// writeFrame writes the length of b, its checksum, and b.
func writeFrame(w io.Writer, b []byte) error {
	frame := binary.BigEndian.AppendUint32(nil, uint32(len(b)))
	frame = binary.BigEndian.AppendUint32(frame, crc32.Checksum(b, castagnoli))
	_, err := w.Write(append(frame, b...))
	return err
}

// readFrame reads a frame that writeFrame wrote. It rejects a payload of more than limit bytes.
func readFrame(r io.Reader, limit uint32) ([]byte, error) {
	var header [8]byte // the payload's length and checksum, four bytes each
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(header[:])
	if n > limit {
		return nil, fmt.Errorf("frame of %d bytes exceeds the limit of %d", n, limit)
	}
	var b bytes.Buffer // grows as bytes arrive, instead of trusting n
	if _, err := io.CopyN(&b, r, int64(n)); errors.Is(err, io.EOF) {
		return nil, io.ErrUnexpectedEOF
	} else if err != nil {
		return nil, err
	}
	if crc32.Checksum(b.Bytes(), castagnoli) != binary.BigEndian.Uint32(header[4:]) {
		return nil, errors.New("the checksum of a frame does not match")
	}
	return b.Bytes(), nil
}
