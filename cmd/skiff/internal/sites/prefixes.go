package sites

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/shell"
)

// parseReplicatedPrefix parses a prefix that selects the keys of a mirror or a link. It also refuses
// what looks like a glob or a list, since the wrong keys would be replicated without an error.
func parseReplicatedPrefix(keys *cli.KeyParser, flag, arg string) ([]byte, error) {
	prefix, err := keys.ParsePrefix(flag, arg)
	if err == nil && strings.ContainsAny(arg, "*,") {
		return nil, cli.Usagef("%s %q is one literal prefix, not a pattern or a list; "+
			"for keys that do begin so, use --hex-keys and %x", flag, arg, arg)
	}
	return prefix, err
}

// sourcePrefix holds --prefix and --all-keys, which select the keys that are replicated.
type sourcePrefix struct {
	keys    *cli.KeyParser
	arg     string
	allKeys bool
}

func addSourcePrefix(cmd *cobra.Command, keys *cli.KeyParser) *sourcePrefix {
	p := &sourcePrefix{keys: keys}
	cmd.Flags().StringVar(&p.arg, "prefix", "", "replicate the keys with this `prefix`")
	cmd.Flags().BoolVar(&p.allKeys, "all-keys", false, "replicate all keys")
	cmd.MarkFlagsMutuallyExclusive("prefix", "all-keys")
	return p
}

// parse returns the prefix, which is empty for all keys. It returns nil if both flags are omitted.
func (p *sourcePrefix) parse() ([]byte, error) {
	switch {
	case p.allKeys:
		return []byte{}, nil
	case p.arg == "":
		return nil, nil
	}
	return parseReplicatedPrefix(p.keys, "--prefix", p.arg)
}

// targetPrefix holds --into and --strip-prefix, which place a mirror's keys in its target.
type targetPrefix struct {
	keys  *cli.KeyParser
	arg   string
	strip bool
}

func addTargetPrefix(cmd *cobra.Command, keys *cli.KeyParser) *targetPrefix {
	p := &targetPrefix{keys: keys}
	cmd.Flags().StringVar(&p.arg, "into", "", "key `prefix` in the target (default: the same as in the source)")
	cmd.Flags().BoolVar(&p.strip, "strip-prefix", false, "have no prefix in the target")
	cmd.MarkFlagsMutuallyExclusive("into", "strip-prefix")
	return p
}

// parse returns the prefix for a mirror's keys. It returns nil if both flags are omitted.
func (p *targetPrefix) parse() ([]byte, error) {
	if p.strip {
		return []byte{}, nil
	}
	return p.keys.PrefixFlag("into")
}

// parseExisting is like parse, for a command that names an existing mirror. Its prefix may end in *.
func (p *targetPrefix) parseExisting() ([]byte, error) {
	if p.arg != "" {
		return p.keys.Parse(p.arg)
	}
	return p.parse()
}

// flagFor returns the flag with which the same command line would name a prefix.
func (p *targetPrefix) flagFor(prefix []byte) string {
	switch {
	case len(prefix) == 0:
		return "--strip-prefix"
	case p.keys.Hex:
		return fmt.Sprintf("--into %x", prefix)
	}
	return "--into " + shell.Quote(string(prefix))
}
