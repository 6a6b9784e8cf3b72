package cli

import (
	"regexp"
	"strings"
)

// optionFlags maps library options to flag names, where the flag is not simply the option in kebab
// case.
var optionFlags = map[string]string{
	"Peers": "peer", "Tags": "tag", "Region or Zone": "region or --zone", "Token": "token-file",
	"AllowPlain": "tls-allow-plain", "TLS.CAFile": "tls-ca", "TLS.CertFile": "tls-cert", "TLS.KeyFile": "tls-key",
	"TLS.SecretFile": "secret-file",
}

// FlagOf returns the flag that corresponds to a library option. It does not check that the flag
// exists.
func FlagOf(option string) string {
	if name := optionFlags[option]; name != "" {
		return "--" + name
	}
	return "--" + strings.ToLower(regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(option, "$1-$2"))
}

// apiName matches the Go API names in the library's error messages. It also matches quoted text and
// paths, so that useFlagNames can skip them: a suggested command must keep its arguments.
var apiName = regexp.MustCompile(`"(?:[^"\\]|\\.)*"` +
	`| '[^']*'(?:\\''[^']*')*|/[\w./-]*` + // a quoted shell word, or a path
	`|: skiff:\B` + // the prefix of a wrapped error
	`|\d [KMGT]iB` + // a unit, which the patterns below would take for an option
	`| \(Max[A-Z]\w+\)` + // a limit of the nodes; see exceededLimits
	`|\b[A-Z][\w.]+ \(--[a-z][^()]*\)` + // an option with its flag
	`|[ (](?:Options\.)?(?:AwaitJoin|Join|MaxBytes|MaxEvent|MovedFrom|Peers|ReadyVoters)\b(?:[:,] --[a-z-]+| \(--[a-z][^()]*\))?` +
	`|Options\.Accept, |AsNonvoter|Cluster\.KeepPrevious|WithResync`)

// useFlagNames replaces the Go API names in a line of an error message with the equivalent flags
// and commands.
func useFlagNames(line string) string {
	return apiName.ReplaceAllStringFunc(line, func(match string) string {
		// Each case handles alternatives of the regular expression apiName.
		name, flag, hasFlag := strings.Cut(match, "--")
		switch {
		case match[0] == '"', strings.HasSuffix(match, "iB"): // quoted text or a unit, not a name
			return match
		case match[0] == '/', strings.HasPrefix(match, " '"):
			return match
		case match == ": skiff:":
			return ":"
		case strings.HasPrefix(match, " (Max"), match == "Options.Accept, ": // omitted
			return ""
		case match == "AsNonvoter":
			return "'skiff join --nonvoter'"
		case match == "Cluster.KeepPrevious":
			return "'skiff keep-previous'"
		case match == "WithResync":
			return "--resync"
		case hasFlag: // the message names the option and its flag: keep only the flag
			leadingPunctuation := match[:len(match)-len(strings.TrimLeft(match, " ("))]
			return leadingPunctuation + "--" + strings.TrimSuffix(flag, ")")
		}
		// An option without its flag. The match starts with the space or parenthesis before it.
		return match[:1] + FlagOf(strings.TrimPrefix(name[1:], "Options."))
	})
}
