package cli

import (
	"bytes"
	"errors"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"
)

var errInvalidUTF16 = errors.New("not valid UTF-16: the text is cut off or damaged; copy or export it again")

// strictUTF16 decodes UTF-16 up to its first fault, and then fails. The decoder of x/text (v0.45.0,
// encoding/unicode/unicode.go) replaces a fault with U+FFFD, and has no option to report it. Valid
// text can contain U+FFFD too, but only valid text encodes to the same bytes again.
type strictUTF16 struct {
	transform.NopResetter
	codec encoding.Encoding // with IgnoreBOM, which makes it stateless
}

func (s strictUTF16) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = s.codec.NewDecoder().Transform(dst, src, atEOF)
	if !bytes.ContainsRune(dst[:nDst], utf8.RuneError) {
		return nDst, nSrc, err
	}

	encoded, _ := s.codec.NewEncoder().Bytes(dst[:nDst]) // UTF-16 has every character
	if bytes.Equal(encoded, src[:nSrc]) {
		return nDst, nSrc, err
	}

	// Yield the text before the fault, so that the caller can name the line.
	valid := 0
	for valid+2 <= nSrc && bytes.Equal(encoded[valid:valid+2], src[valid:valid+2]) {
		valid += 2
	}
	nDst, nSrc, _ = s.codec.NewDecoder().Transform(dst, src[:valid], true) // more than this has fit before
	return nDst, nSrc, errInvalidUTF16
}
