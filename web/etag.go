package web

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/skiffdb/skiff"
)

// etag formats a version as an ETag.
func etag(version uint64) string { return fmt.Sprintf(`"%d"`, version) }

// etagPattern matches an ETag. It accepts the changes of proxies that compress responses: a weak
// tag, or an encoding as a suffix.
var etagPattern = regexp.MustCompile(`^(?:W/)?"([1-9]\d*)(?:--?(?:gzip|br|deflate|zstd))?"$`)

// versionOf returns the version in an ETag, or an error if the ETag is not of the form that this
// handler sends.
func versionOf(tag string) (uint64, error) {
	m := etagPattern.FindStringSubmatch(tag)
	if m == nil {
		return 0, strconv.ErrSyntax
	}
	return strconv.ParseUint(m[1], 10, 64)
}

// normalizeETag normalizes an ETag from If-Match, where some clients omit the quotes.
func normalizeETag(tag string) string {
	return `"` + strings.Trim(strings.TrimPrefix(tag, "W/"), `"`) + `"`
}

// ifMatchHolds reports whether a version satisfies the If-Match header of a read, which can be a list.
func (q *request) ifMatchHolds(version uint64) bool {
	list := strings.Join(q.Header.Values("If-Match"), ",")
	return strings.TrimSpace(list) == "" || listMatches(list, version, normalizeETag)
}

// notModified reports whether the If-None-Match header matches a version.
func (q *request) notModified(version uint64) bool {
	return listMatches(strings.Join(q.Header.Values("If-None-Match"), ","), version,
		func(tag string) string { return tag })
}

// listMatches reports whether a comma-separated list of ETags contains "*" or the ETag of version.
// It applies normalize to each ETag first.
func listMatches(list string, version uint64, normalize func(string) string) bool {
	for tag := range strings.SplitSeq(list, ",") {
		tag = strings.TrimSpace(tag)
		if tagVersion, err := versionOf(normalize(tag)); tag == "*" || err == nil && tagVersion == version {
			return true
		}
	}
	return false
}

// conditions returns the conditions in a write's If-Match and If-None-Match headers. It refuses an
// empty header: the client has probably lost its ETag, and would overwrite a value that it has not
// seen.
func (q *request) conditions() (all []skiff.Condition, err error) {
	key := []byte(q.pathParam)
	if match := q.Header.Values("If-Match"); len(match) > 0 {
		tag := normalizeETag(match[0])
		version, err := versionOf(tag)
		switch {
		case len(match) > 1, tag == `""`, strings.Contains(tag, ","):
			return nil, badRequest(errors.New("If-Match must be * or a single ETag"))
		case match[0] == "*":
			all = append(all, skiff.IfPresent(key))
		case err != nil:
			return nil, &statusError{http.StatusPreconditionFailed,
				fmt.Errorf("no version of a key has the ETag %.100s", match[0])}
		default:
			all = append(all, skiff.IfVersion(key, version))
		}
	}

	if none := q.Header.Values("If-None-Match"); len(none) > 0 {
		if len(none) > 1 || none[0] != "*" {
			return nil, badRequest(errors.New("for a write, If-None-Match must be *"))
		}
		all = append(all, skiff.IfAbsent(key))
	}
	return all, nil
}
