// Package records defines the JSON format of keys and values for the CLI and the HTTP API.
package records

import (
	"strconv"
	"time"

	"github.com/skiffdb/skiff"
)

// Record is a key with its value, or a key alone.
type Record struct {
	Key, Value []byte
	KeyOnly    bool
	Versioned  bool // Version is set; 0 means that the key does not exist
	Version    uint64
	Written    time.Time // time of the write; zero if unknown or not shown
	Expiry     skiff.Expiry
}

// AppendCommit appends a commit as [Encoder.AppendCommit] does.
func AppendCommit(dst []byte, c skiff.Commit) []byte { return Encoder{}.AppendCommit(dst, c) }

// AppendCommit appends the JSON format of a commit, which the help of "skiff watch" describes.
func (e Encoder) AppendCommit(dst []byte, c skiff.Commit) []byte {
	dst = strconv.AppendUint(append(dst, `{"version":`...), c.Version, 10)

	if c.Cursor != "" {
		dst = strconv.AppendQuote(append(dst, `,"cursor":`...), string(c.Cursor))
	}
	if !c.Time.IsZero() {
		dst = append(dst, `,"time":"`...)
		dst = c.Time.UTC().AppendFormat(dst, time.RFC3339Nano)
		dst = append(dst, '"')
	}

	if c.Copy {
		dst = append(dst, `,"copy":true`...)
	}
	if c.Covers != nil {
		dst = e.AppendField(append(dst, `,"covers":{`...), "start", c.Covers.Start)
		if c.Covers.Limit != nil {
			dst = e.AppendField(append(dst, ','), "limit", c.Covers.Limit)
		}
		dst = append(dst, '}')
	}
	if c.Stale {
		dst = append(dst, `,"stale":true`...)
	}

	dst = append(dst, `,"changes":[`...)
	for i, ch := range c.Changes {
		dst = e.spill(dst)
		if i > 0 {
			dst = append(dst, ',')
		}
		r := Record{Key: ch.Key, Value: ch.Value, KeyOnly: ch.Deleted, Versioned: c.Copy, Version: ch.Version}
		r.Expiry = ch.Expiry
		dst = e.AppendJSON(dst, r)

		// The extra fields replace the closing brace of the object that AppendJSON has written.
		if ch.Deleted {
			dst = append(dst[:len(dst)-1], `,"deleted":true}`...)
		}
		if ch.Expired {
			dst = append(dst[:len(dst)-1], `,"expired":true}`...)
		}
		if ch.Previous != nil {
			dst = append(dst[:len(dst)-1], ',')
			dst = e.AppendField(dst, "previous", ch.Previous)
			dst = append(dst, '}')
		}
	}
	return append(dst, "]}\n"...)
}
