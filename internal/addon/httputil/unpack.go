package httputil

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// Gzipped reports whether the body of a request with this header is compressed with gzip. It
// returns an error for an unsupported Content-Encoding.
func Gzipped(h http.Header) (gzipped bool, err error) {
	all := strings.Join(h.Values("Content-Encoding"), ",")
	for coding := range strings.SplitSeq(all, ",") {
		coding = strings.ToLower(strings.TrimSpace(coding))
		switch {
		case coding == "", coding == "identity", coding == "utf-8": // some clients name the character set here
		case !gzipped && (coding == "gzip" || coding == "x-gzip"):
			gzipped = true
		default:
			return false, fmt.Errorf("a body can be compressed with gzip, not with %.100q", all)
		}
	}
	return gzipped, nil
}

// Decompress returns a handler that decompresses gzip request bodies for h. It responds with status
// 415 to unsupported encodings.
func Decompress(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		gzipped, err := Gzipped(r.Header)
		if err != nil {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Accept-Encoding", "gzip")
			w.WriteHeader(http.StatusUnsupportedMediaType)
			_ = json.NewEncoder(w).Encode(map[string]string{"error": err.Error(), "kind": "wrong_encoding"}) // the client may be gone
			return
		}
		if gzipped {
			unpacked := *r
			unpacked.Body = &gzipBody{ReadCloser: r.Body}
			unpacked.ContentLength = -1 // the decompressed length is unknown
			unpacked.Header = r.Header.Clone()
			unpacked.Header.Del("Content-Encoding")
			r = &unpacked
		}
		h.ServeHTTP(w, r)
	})
}

// gzipBody decompresses a request body. It creates the gzip reader on the first Read, because the
// client may send the body later than the header.
type gzipBody struct {
	io.ReadCloser
	unpacked *gzip.Reader
}

func (b *gzipBody) Read(p []byte) (n int, err error) {
	if b.unpacked == nil {
		if b.unpacked, err = gzip.NewReader(b.ReadCloser); err != nil {
			return 0, err
		}
	}
	return b.unpacked.Read(p)
}
