package cli

import (
	"bytes"
	"encoding/hex"
	"strings"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// KeyParser reads keys from the command line.
type KeyParser struct {
	Hex bool
	// AllKeysAdvice says how the command selects all keys. It ends the error for the prefixes "" and "*".
	AllKeysAdvice string

	cmd *cobra.Command
}

// NewKeyParser adds --hex-keys to cmd, and returns a parser that obeys it.
func NewKeyParser(cmd *cobra.Command) *KeyParser {
	p := &KeyParser{cmd: cmd}
	cmd.Flags().BoolVar(&p.Hex, "hex-keys", false, "keys on the command line are hexadecimal")
	return p
}

// Parse returns the key that an argument stands for.
func (p *KeyParser) Parse(arg string) ([]byte, error) {
	if !p.Hex {
		return []byte(arg), nil
	}
	key, err := hex.DecodeString(arg)
	if err != nil {
		return nil, Usagef("key %q: %w", arg, err)
	}
	return key, nil
}

// ParsePrefix returns the prefix that an argument stands for. name is the argument's name in errors,
// such as "--prefix". It refuses the likely mistakes: an empty prefix, which matches all keys, and
// a glob such as user/*, which matches none.
func (p *KeyParser) ParsePrefix(name, arg string) ([]byte, error) {
	switch {
	case arg == "" && p.AllKeysAdvice == "":
		return nil, Usagef("%s is empty, which would match all keys", name)
	case arg == "":
		return nil, Usagef("%s is empty, which would match all keys; %s", name, p.AllKeysAdvice)
	case arg == "*" && p.AllKeysAdvice != "": // without the *, it would be refused as empty
		return nil, Usagef(`%s "*" is a literal prefix, not a pattern: for keys that begin with *, `+
			"use --hex-keys and 2a; %s", name, p.AllKeysAdvice)
	}
	return p.ParseLiteral(name, arg)
}

// ParseLiteral is like ParsePrefix for a prefix that selects no keys, and so may be empty.
func (p *KeyParser) ParseLiteral(name, arg string) ([]byte, error) {
	if !p.Hex && strings.HasSuffix(arg, "*") {
		return nil, Usagef("%s %q is a literal prefix, not a pattern: leave out the *; "+
			"for keys that do contain it, use --hex-keys and %x", name, arg, arg)
	}
	return p.Parse(arg)
}

// ParsePrefixes calls ParsePrefix for each argument.
func (p *KeyParser) ParsePrefixes(name string, args []string) (prefixes [][]byte, err error) {
	for _, arg := range args {
		prefix, err := p.ParsePrefix(name, arg)
		if err != nil {
			return nil, err
		}
		prefixes = append(prefixes, prefix)
	}
	return prefixes, nil
}

// PrefixFlag returns the prefix in the named flag, as ParsePrefix does, or nil if the flag is omitted.
func (p *KeyParser) PrefixFlag(name string) ([]byte, error) {
	f := p.cmd.Flag(name)
	if !f.Changed {
		return nil, nil
	}
	return p.ParsePrefix("--"+name, f.Value.String())
}

// KeyRange is a range of keys on the command line.
type KeyRange struct {
	*KeyParser
	from, after, to string
}

// NewKeyRange adds --prefix, --from, --after, --to and --hex-keys to cmd.
func NewKeyRange(cmd *cobra.Command) *KeyRange {
	r := &KeyRange{KeyParser: NewKeyParser(cmd)}
	r.AllKeysAdvice = "for all keys, leave out --prefix"
	cmd.Flags().String("prefix", "", "only keys with this `prefix`")
	cmd.Flags().StringVar(&r.from, "from", "", "start at this `key` (inclusive)")
	cmd.Flags().StringVar(&r.after, "after", "", "start after this `key`, for pagination; '' means all keys")
	cmd.Flags().StringVar(&r.to, "to", "", "stop before this `key` (exclusive)")
	AllowEmpty(cmd.Flags(), "after")
	return r
}

// Parse returns the range of the keys that satisfy all of the flags.
func (r *KeyRange) Parse() (*util.Range, error) {
	prefix, err := r.PrefixFlag("prefix")
	if err != nil {
		return nil, err
	}
	from, err := r.KeyParser.Parse(r.from)
	if err != nil {
		return nil, err
	}
	after, err := r.KeyParser.Parse(r.after)
	if err != nil {
		return nil, err
	}

	if len(after) > 0 {
		after = append(after, 0) // the smallest greater key
	}
	to, err := r.KeyParser.Parse(r.to)
	if err != nil {
		return nil, err
	}

	// Narrow the prefix's range to the greatest start and the smallest limit.
	result := util.BytesPrefix(prefix)
	for _, start := range [][]byte{from, after} {
		if bytes.Compare(start, result.Start) > 0 {
			result.Start = start
		}
	}
	if r.cmd.Flags().Changed("to") && (result.Limit == nil || bytes.Compare(to, result.Limit) < 0) {
		result.Limit = to
	}
	return result, nil
}
