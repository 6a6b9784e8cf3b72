package root

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	shellsyntax "github.com/skiffdb/skiff/internal/base/shell"
)

// commandSynonyms maps each command to names that users may type instead, mostly because other
// tools use them. The error for such a name suggests the command.
var commandSynonyms = map[string][]string{
	"has":   {"exists"},
	"put":   {"set", "write", "insert", "update"},
	"get":   {"read", "cat", "show"},
	"del":   {"rm", "delete", "remove", "unset"},
	"scan":  {"ls", "list", "keys", "range"},
	"peers": {"members", "nodes", "status", "health", "ping"},
	"stats": {"info"},
	"dump":  {"export"},
	"load":  {"import"},
	"serve": {"start", "run", "server", "node"},
	"join":  {"add"},
	"leave": {"remove"},
}

// suggestCommands makes the error for an unknown command suggest similar commands.
func suggestCommands(root *cobra.Command) {
	root.SuggestionsMinimumDistance = 1
	for _, c := range root.Commands() {
		c.SuggestFor = commandSynonyms[c.Name()]
	}
}

// explainUsage rewrites a command line parsing error so that it says what to type instead.
func explainUsage(cmd *cobra.Command, err error) error {
	text := err.Error()
	// Cobra's errors have no types, so they are recognized by their text. Submatch 1 is the
	// offending argument, or in argCount the number of arguments.
	extraArg := regexp.MustCompile(`^unknown command (".*") for `).FindStringSubmatch(text)
	dashArg := regexp.MustCompile(`^unknown shorthand flag: .* in (-.+)`).FindStringSubmatch(text)

	// An unknown short flag is probably a value if it is a negative number, or stands where the
	// command expects VALUE.
	isValue := false
	if dashArg != nil {
		afterDash := dashArg[1][1]
		isNegativeNumber := afterDash >= '0' && afterDash <= '9'
		isValue = isNegativeNumber || strings.Contains(cmd.Use, "VALUE") && cmd.Flags().NArg() == 1
	}
	isFlagOfChild := strings.Contains(cmd.Use, "-- COMMAND") && cmd.Flags().NArg() > 1 && // after NAME and COMMAND
		(dashArg != nil || strings.HasPrefix(text, "unknown flag: "))
	argCount := regexp.MustCompile(`^(?:accepts|requires) .* arg\(s\), (?:only )?received (\d+)$`).FindStringSubmatch(text)

	switch {
	case isFlagOfChild:
		return fmt.Errorf("%w; the command and its flags come after --", err)
	case text == "unknown flag: --prefix" && strings.Contains(cmd.Use, "PREFIX"):
		return fmt.Errorf("'%s' takes PREFIX as an argument, without --prefix", cmd.CommandPath())
	case text == "unknown flag: --prefix":
		return fmt.Errorf("%w; 'skiff scan --prefix' lists the keys that begin with a prefix", err)
	case isValue:
		var line strings.Builder
		line.WriteString(cmd.CommandPath())
		for _, word := range cmd.Flags().Args() {
			line.WriteString(" " + shellsyntax.Quote(word))
		}
		return fmt.Errorf("%w; arguments that begin with - come after --, as in: %s -- %s",
			err, line.String(), shellsyntax.Quote(dashArg[1]))
	case argCount != nil && cmd.HasParent():
		return fmt.Errorf("got %s arguments, want: %s %s", argCount[1], cmd.Parent().CommandPath(), cmd.Use)
	case strings.Contains(text, "missing unit in duration"):
		return fmt.Errorf("%w; a duration needs a unit, as in 5s or 10m", err)
	case strings.Contains(text, didYouMean):
		return errors.New(synonymsFirst(text))
	case extraArg != nil && cmd.HasParent() && !cmd.HasSubCommands() && cmd.Flag("prefix") != nil:
		return fmt.Errorf("'%s' takes no argument %s; for the keys that begin with it, use --prefix",
			cmd.CommandPath(), extraArg[1])
	case extraArg != nil && cmd.HasParent() && !cmd.HasSubCommands():
		return fmt.Errorf("'%s' takes no argument %s", cmd.CommandPath(), extraArg[1])
	}
	return err
}

// didYouMean is the heading of Cobra's list of suggestions.
const didYouMean = "Did you mean this?\n"

// synonymsFirst reorders Cobra's suggestions: commands that list the typed name in commandSynonyms
// come before commands that are only spelled similarly.
func synonymsFirst(text string) string {
	problem, list, _ := strings.Cut(text, didYouMean)
	typed := strings.Split(problem, `"`)[1] // from: unknown command "NAME" for ...
	rank := func(name string) int {
		if slices.Contains(commandSynonyms[name], typed) {
			return 0
		}
		return 1
	}

	names := strings.Fields(list)
	slices.SortStableFunc(names, func(a, b string) int { return rank(a) - rank(b) })
	return problem + didYouMean + "\t" + strings.Join(names, "\n\t") + "\n"
}

// optionErrorText returns the message of an OptionError, with option names replaced by the flags of
// cmd that set them.
func optionErrorText(cmd *cobra.Command, invalid *skiff.OptionError) string {
	// flagOf returns the flag for a library option, such as --peer for Peers, or "" if cmd has no
	// such flag.
	flagOf := func(option string) string {
		flag := cli.FlagOf(option)
		if first, _, _ := strings.Cut(flag[2:], " "); cmd.Flags().Lookup(first) == nil {
			return ""
		}
		return flag
	}

	field, _, _ := strings.Cut(invalid.Field, "[") // strip the index of a list element
	name := flagOf(field)
	switch {
	// a positional argument, not a flag; the reason names it
	case name == "" && (strings.ToLower(field) == field || field == "Discover"):
		return invalid.Reason
	case field == "Placement" && cmd.Flags().Lookup("placement-voters") != nil: // one option, several flags
		return "the --placement flags are invalid: " + invalid.Reason
	case name == "":
		return invalid.Error()
	}

	// The reason can name further options. Replace each capitalized word that has a flag.
	reason := regexp.MustCompile(`\b[A-Z][A-Za-z]+\b`).ReplaceAllStringFunc(invalid.Reason, func(word string) string {
		if flag := flagOf(word); flag != "" {
			return flag
		}
		return word
	})
	return name + " " + reason
}
