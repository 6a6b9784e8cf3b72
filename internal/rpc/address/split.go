package address

import (
	"regexp"
	"strings"
)

// item matches the text between two separators. Separators are commas, line breaks, any Unicode
// space, and the double quotes and byte-order marks that get copied from files.
var item = regexp.MustCompile(`[^,"\s\p{Z}\x{FEFF}]+`)

// comment matches a line that starts with #.
var comment = regexp.MustCompile(`(?m)^[\s\x{FEFF}]*#.*`)

// Split splits a hand-written list of addresses at commas, spaces and line breaks. Lines that start
// with # are comments. Split does not validate the addresses.
//
// Paths may contain separators: a unix socket path may contain commas and spaces, and file:PATH may
// contain spaces. Such a path is split only where a valid address or a discovery source follows.
func Split(text string) []string {
	text = comment.ReplaceAllString(strings.ReplaceAll(text, "\r", "\n"), "")
	var all []string
	lastStart := 0 // offset in text of the last address
	for _, match := range item.FindAllStringIndex(text, -1) {
		start, end := match[0], match[1]
		next := text[start:end]
		joined := text[lastStart:end] // the last address, extended by next
		continuesPath := len(all) > 0 && isPath(joined) && !valid(next) && !IsSource(next)
		if continuesPath {
			all[len(all)-1] = joined
			continue
		}
		all = append(all, next)
		lastStart = start
	}
	return all
}

// isPath reports whether s, although it contains commas or spaces, can be a single list item: a
// discovery source file:PATH, or the address of a unix socket.
func isPath(s string) bool {
	// In a valid address such as file:9490, "file" is a host name.
	if strings.HasPrefix(s, "file:") && !valid(strings.Fields(s)[0]) {
		return !strings.ContainsAny(s, ",\"\n")
	}
	return strings.HasPrefix(s, "/unix/") && valid(s)
}

func valid(s string) bool {
	_, err := Parse(s)
	return err == nil
}

// source matches a discovery source, such as dns:NAME. A host may be named like a scheme, so a
// scheme followed by a port number does not match.
var source = regexp.MustCompile(`^(?:dns|srv|file|mdns):(?:[^0-9]|[0-9]+[^0-9/])`)

// IsSource reports whether an item in an address list is a source for package discover.
func IsSource(item string) bool { return source.MatchString(item) }
