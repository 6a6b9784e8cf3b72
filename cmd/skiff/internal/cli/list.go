package cli

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// list is a repeatable flag whose items are separated by commas, spaces or newlines. Unlike
// [pflag.FlagSet.StringSlice], it does not drop the text after the first line.
type list struct {
	items *[]string
	given bool // Set has been called, and has replaced the default
}

// AddList adds a list flag that is stored in items. The initial content of items is the default.
func AddList(flags *pflag.FlagSet, items *[]string, name, short, usage string) {
	flags.VarP(&list{items: items}, name, short, usage)
}

func (l *list) Type() string { return "stringSlice" } // pflag's name for a list

func (l *list) String() string {
	if l.items == nil {
		return ""
	}
	return strings.Join(*l.items, ",")
}

func (l *list) Set(text string) error {
	if !l.given {
		*l.items = []string{}
	}
	l.given = true
	*l.items = append(*l.items, address.Split(text)...)
	return nil
}
