package root

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// overviewHead and overviewTail surround the list of commands in the top-level help, which must fit
// on a 24-line screen.
const (
	overviewHead = `Skiff is a replicated key-value store. Any node serves reads and writes.
Data goes to standard output, everything else to standard error.

  skiff demo                                try three nodes in one process
  skiff serve 127.0.0.1:9490 --dir data/n0  run a node
  export SKIFF_NODES=127.0.0.1:9490         the nodes that other commands use
  skiff put greeting hello
  skiff get greeting

`
	overviewTail = `
  skiff help COMMAND     usage of a command, with examples
  skiff help commands    what each command does
  skiff help settings    environment variables and the configuration file
  skiff help exit-codes  exit codes, for scripts
  skiff help json        JSON output, and errors in JSON
`
)

const settingsHelp = `A setting can come from a flag, an environment variable or a JSON file. Flags
override variables, and variables override the file. But SKIFF_NODES must not
name other nodes than a file that --config names.

  --node         SKIFF_NODES        node addresses, separated by commas, spaces
                                    or newlines
  --timeout      SKIFF_TIMEOUT      request timeout
  --consistency  SKIFF_CONSISTENCY  read consistency
  --output, -o   SKIFF_OUTPUT       table, json, jsonl, raw or hex
  --config       SKIFF_CONFIG       the JSON file
  --secret-file  SKIFF_SECRET_FILE  file with the cluster's secret; enables TLS
  --insecure     SKIFF_INSECURE     serve other machines, or roles, without TLS
  --tls-ca       SKIFF_TLS_CA       file with the trusted CAs; enables TLS
  --tls-cert     SKIFF_TLS_CERT     certificate file of this node or client
  --tls-key      SKIFF_TLS_KEY      its private key file

--tls-member-name and --tls-allow-plain work the same way. SKIFF_TOKEN holds an
access token. There is no flag for the token itself; --token-file reads it from
a file.
--trusted-group of 'skiff serve' is SKIFF_TRUSTED_GROUPS, or the list
"trusted_groups" in the file.
An empty flag is an error, since it usually comes from an unset variable.
In address lists, lines that start with # are comments.

Durations have the units d (24 hours), h, m, s and ms, as in 7d or 1m30s.

The file is one JSON object, which may have // and /* */ comments and trailing
commas. It uses the same names:

  {"nodes": ["10.0.0.1:9490"], "timeout": "5s", "consistency": "lease", "output": "json",
   "tls_ca": "ca.pem", "tls_cert": "app.pem", "tls_key": "app-key.pem"}

Paths in the file are relative to the working directory, not to the file.`

const exitCodesHelp = `Exit codes:
  0  success; the key was found
  1  any other error
  2  wrong usage
  3  not found, or not a member; for 'skiff resolve': the write was not applied
  4  conflict: a condition failed, or another write came first; nothing was
     applied
  5  no leader or no quorum; the cluster is unhealthy, or the command would make
     it so; for get, has, resolve and lease revoke: the node is still joining
  6  no node is reachable
  7  refused: the node's cluster, protocol version, address or certificate is
     not the expected one
  8  unknown outcome: the write may have been applied; 'skiff resolve' prints
     its result
  9  permission denied, see 'skiff access'
 10  the write was applied, but has not reached the --commit level yet; do not
     retry it

'skiff serve' also exits with 0 when the node is removed from its cluster.`

const jsonHelp = `With --output json, standard output is one JSON document. With --output jsonl,
it is one object per line.

A key or value that is not valid UTF-8 is base64-encoded, as "key_b64" or
"value_b64" instead of "key" or "value".

An error is a JSON object on standard error:
  error            the message
  kind             usage, not_found, conflict, no_leader, quorum, unhealthy,
                   unreachable, refused, unknown_outcome, denied,
                   not_everywhere, or error
  exit             the exit code, see 'skiff help exit-codes'
  unknown_outcome  true if a write may have been applied, otherwise absent
  not_applied      true if a write was not applied and is safe to retry
                   unchanged, otherwise absent
  token            for 'skiff resolve'; present if the outcome is unknown or the
                   write has not reached its --commit level`

// addHelp adds the overview and the help topics to root. Topics are commands that cannot be run.
func addHelp(root *cobra.Command) {
	root.AddCommand(
		&cobra.Command{Use: "commands", Short: "What each command does"},
		&cobra.Command{Use: "settings", Short: "Environment variables and the configuration file", Long: settingsHelp},
		&cobra.Command{Use: "exit-codes", Short: "Exit codes", Long: exitCodesHelp},
		&cobra.Command{Use: "json", Short: "JSON output, and errors in JSON", Long: jsonHelp},
	)
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		switch {
		case cmd == root:
			printOverview(root)
		case cmd.Parent() == root && cmd.Name() == "commands":
			printCommands(root)
		default:
			defaultHelp(cmd, args)
		}
	})
}

// rejectUnknownHelpTopics makes "skiff help" fail for an argument that is neither a command nor a
// topic.
func rejectUnknownHelpTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	for _, c := range root.Commands() {
		if c.Name() == "help" {
			c.Args = func(_ *cobra.Command, args []string) error {
				// Find returns the deepest matching command, and the arguments that are left over.
				if found, left, err := root.Find(args); err != nil || found.HasSubCommands() && len(left) > 0 {
					return cli.Usagef("there is no command or topic %q; 'skiff' lists them", strings.Join(args, " "))
				}
				return nil
			}
		}
	}
}

// printOverview prints the top-level help, which lists the commands of each group by name only.
func printOverview(root *cobra.Command) {
	const maxWidth = 79   // fits an 80-column terminal
	const titleWidth = 11 // as in the format below
	out := root.OutOrStdout()
	_, _ = io.WriteString(out, overviewHead)
	eachGroup(root, func(title string, commands []*cobra.Command) {
		line := fmt.Sprintf("%-11s", title)
		for _, c := range commands {
			if len(line)+1+len(c.Name()) > maxWidth {
				fmt.Fprintln(out, line)
				line = strings.Repeat(" ", titleWidth)
			}
			line += " " + c.Name()
		}
		fmt.Fprintln(out, line)
	})
	_, _ = io.WriteString(out, overviewTail)
}

// printCommands prints "skiff help commands": one line per command, by group.
func printCommands(root *cobra.Command) {
	out := root.OutOrStdout()
	eachGroup(root, func(title string, commands []*cobra.Command) {
		fmt.Fprintln(out, title)
		for _, c := range commands {
			fmt.Fprintf(out, "  %-11s %s\n", c.Name(), c.Short)
		}
	})
}

// eachGroup calls fn with the commands of each group, and finally with the ungrouped commands.
func eachGroup(root *cobra.Command, fn func(title string, commands []*cobra.Command)) {
	groups := append(root.Groups(), &cobra.Group{Title: "Other:"})
	for _, g := range groups {
		var commands []*cobra.Command
		for _, c := range root.Commands() {
			if c.GroupID == g.ID && c.IsAvailableCommand() {
				commands = append(commands, c)
			}
		}
		fn(g.Title, commands)
	}
}
