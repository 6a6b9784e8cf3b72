package console

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// tcpAddress matches a TCP multiaddr, and captures its host, its port and an optional HTTP path.
var tcpAddress = regexp.MustCompile(`^/(?:ip4|ip6|dns|dns4|dns6)/([^/]+)/tcp/(\d+)(?:/http-path(/.+))?$`)

// hostPort converts a canonical multiaddr to host:port, or to the path of a Unix socket.
func hostPort(address string) string {
	if m := tcpAddress.FindStringSubmatch(address); m != nil {
		host, port, httpPath := m[1], m[2], m[3]
		return net.JoinHostPort(host, port) + httpPath
	}
	return strings.TrimPrefix(address, "/unix")
}

// shortForms are the ways to shorten a name, in order of preference. Each pattern captures a
// prefix, the short name, and a suffix.
var shortForms = []*regexp.Regexp{
	regexp.MustCompile(`^()([^.:[/]*[A-Za-z][^.:[/]*)(.*)$`), // the first part of a host name
	regexp.MustCompile(`^()(.+)(:\d+.*)$`),                   // the host
	regexp.MustCompile(`^(.*)(:\d+)(.*)$`),                   // the port
	regexp.MustCompile(`^()(.*)()$`),                         // the whole name
}

// shorten splits each name into prefix, short name and suffix, by the first of shortForms that
// gives unique short names. For example, "db1.example.com:9163" can become "", "db1" and
// ".example.com:9163".
func shorten(names []string) [][3]string {
	parts := make([][3]string, len(names))
	shorts := make([]string, len(names))
	for _, form := range shortForms {
		unique := map[string]bool{}
		for i, name := range names {
			if m := form.FindStringSubmatch(name); m != nil {
				parts[i] = [3]string(m[1:])
				shorts[i] = m[2] // the second group is the short name
				unique[shorts[i]] = true
			}
		}
		if len(unique) == len(names) {
			break
		}
	}

	prefixLen, shorts := clipNames(shorts)
	for i, p := range parts {
		prefix, unclipped, suffix := p[0], p[1], p[2]
		parts[i] = [3]string{prefix + unclipped[:prefixLen], shorts[i], suffix}
	}
	return parts
}

// clipNames shortens long names while keeping them unique. It drops a common prefix of prefixLen
// bytes, and clips the middle of the rest. It first tries a long prefix of whole words, if any, and
// then the whole common prefix. If neither keeps the names unique, it returns them unchanged.
func clipNames(names []string) (prefixLen int, clipped []string) {
	for _, prefixLen := range []int{sharedWords(names), sharedPrefix(names)} {
		clipped = nil
		for _, name := range names {
			clipped = append(clipped, clip(name[prefixLen:], 12)) // keeps 12 runes at each end
		}
		distinct := slices.Compact(slices.Sorted(slices.Values(clipped)))
		if len(distinct) == len(names) {
			return prefixLen, clipped
		}
	}
	return 0, names
}

// sharedPrefix returns the length in bytes of the names' common prefix, in whole runes.
func sharedPrefix(names []string) int {
	if len(names) == 0 {
		return 0
	}
	for i, r := range names[0] {
		if slices.ContainsFunc(names, func(name string) bool {
			return !strings.HasPrefix(name[min(i, len(name)):], string(r))
		}) {
			return i
		}
	}
	return len(names[0])
}

// sharedWords returns the length of the names' common prefix of whole words, up to a hyphen. It
// returns 0 if that prefix is too short to be worth dropping.
func sharedWords(names []string) int {
	const minPrefixLen = 12
	if len(names) < 2 {
		return 0
	}
	for words := names[0]; len(words) > minPrefixLen; words = words[:len(words)-1] {
		if strings.HasSuffix(words, "-") && !slices.ContainsFunc(names, func(name string) bool {
			// the remainder must be more than a number
			return !strings.HasPrefix(name, words) || !strings.ContainsFunc(name[len(words):], unicode.IsLetter)
		}) {
			return len(words)
		}
	}
	return 0
}

// clip replaces the middle of a long text with "…", between its first and its last keep runes.
func clip(text string, keep int) string {
	if runes := []rune(text); len(runes) > 2*keep+4 {
		return string(runes[:keep]) + "…" + string(runes[len(runes)-keep:])
	}
	return text
}

// maxNames is the length of the longest list that a sentence spells out.
const maxNames = 5

// joinNames joins names as in "a, b and c". The conjunction precedes the last name. A long list is
// shortened to "a, b, c and 97 others".
func joinNames(names []string, conjunction string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	if len(names) > maxNames {
		names = append(names[:3:3], fmt.Sprintf("%d others", len(names)-3))
	}
	return strings.Join(names[:len(names)-1], ", ") + " " + conjunction + " " + names[len(names)-1]
}
