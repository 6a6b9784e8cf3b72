package generate

import "pgregory.net/rapid"

// Bytes generates text and binary data, with characters that the formats treat specially.
func Bytes() *rapid.Generator[[]byte] {
	special := rapid.SampledFrom([]string{
		"", "\t", "\n", "\r", `\`, `"`, "\x00", "\xff", "\xed\xa0\x80", "\u2028", "\ufffd", "<é𝄞>", `\ud800`, `\x`,
	})
	return rapid.Custom(func(t *rapid.T) []byte {
		var b []byte
		for _, part := range rapid.SliceOfN(special, 0, 4).Draw(t, "special") {
			b = append(append(b, part...), rapid.SliceOfN(rapid.Byte(), 0, 4).Draw(t, "bytes")...)
		}
		return b
	})
}
