package cli

import (
	"regexp"
	"strings"
)

// optionFlags are the flags for options of the library whose names differ in more than their spelling.
var optionFlags = map[string]string{"Peers": "peer", "Tags": "tag", "Region or Zone": "region or --zone", "Token": "token-file", "AllowPlain": "tls-allow-plain", "TLS.CAFile": "tls-ca", "TLS.CertFile": "tls-cert", "TLS.KeyFile": "tls-key"}

// FlagOf returns the flag for an option of the library, whether a command has it or not.
func FlagOf(option string) string {
	if name := optionFlags[option]; name != "" {
		return "--" + name
	}
	return "--" + strings.ToLower(regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(option, "$1-$2"))
}

// apiName matches what errors of the library say to programs, and quoted text, which stays as it is.
var apiName = regexp.MustCompile(`"(?:[^"\\]|\\.)*"` +
	`|\d [KMGT]iB` + // a unit, which would look like an option below
	`| \(Max[A-Z]\w+\)` + // a limit of the cluster, which no flag sets
	`|\b[A-Z][\w.]+ \(--[a-z][^()]*\)` + // an option with its flag
	`|[ (](?:Options\.)?(?:AwaitJoin|Join|MaxBytes|MaxEvent|MovedFrom|Peers|ReadyVoters)\b(?:[:,] --[a-z-]+| \(--[a-z][^()]*\))?` +
	`|Options\.Accept, |AsNonvoter|Cluster\.KeepPrevious|WithResync`)

// forCommands returns a line of an error with flags and commands for names of the library.
func forCommands(line string) string {
	return apiName.ReplaceAllStringFunc(line, func(found string) string {
		name, flag, beside := strings.Cut(found, "--")
		switch {
		case found[0] == '"', strings.HasSuffix(found, "iB"):
			return found
		case strings.HasPrefix(found, " (Max"), found == "Options.Accept, ":
			return ""
		case found == "AsNonvoter":
			return "'skiff join --nonvoter'"
		case found == "Cluster.KeepPrevious":
			return "'skiff keep-previous'"
		case found == "WithResync":
			return "--resync"
		case beside:
			return found[:len(found)-len(strings.TrimLeft(found, " ("))] + "--" + strings.TrimSuffix(flag, ")")
		}
		return found[:1] + FlagOf(strings.TrimPrefix(name[1:], "Options."))
	})
}
