package protocol

// The limits of one MethodViewGetMany. maxKeys bounds the time that it takes. A request above 64 KiB
// would need another round trip, to ask for the node's memory.
const maxKeys, maxKeyBytes = 4096, 60 << 10

// EncodeKeys encodes as many of the first keys as one request may have, and at least one.
func EncodeKeys(keys [][]byte) (encoded []byte) {
	for i := 0; i < min(len(keys), maxKeys) && len(encoded) < maxKeyBytes; i++ {
		encoded = appendBytes(encoded, keys[i])
	}
	return encoded
}

// DecodeKeys is the inverse of EncodeKeys. The keys alias encoded.
func DecodeKeys(encoded []byte) (keys [][]byte, err error) {
	for len(encoded) > 0 {
		key, rest, ok := cutBytes(encoded)
		if !ok || len(keys) == maxKeys {
			return nil, ErrMalformed
		}
		keys, encoded = append(keys, key), rest
	}
	return keys, nil
}
