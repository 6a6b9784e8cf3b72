package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

func NewAccessCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "access",
		Short: "Manage roles and their permissions (RBAC)",
		Long: `Manage role-based access control (RBAC). A client's role is the common name (CN)
in its certificate, or the role of its access token.

A client has only the permissions (rights) of its role. Members, and commands
with the cluster's secret or a member's certificate, have all. A grant needs
TLS. Clients without TLS have full access until a role has --administer.
Changes take effect immediately on all nodes.`,
		Example: `  skiff access grant shop --read order/ --write order/ --read price/
  skiff access grant till --create event/
  skiff access grant alice --administer
  skiff access list`,
	}

	cmd.AddCommand(
		newRightsCmd(e, "grant", "Grant permissions to a role", skiff.Cluster.Grant),
		newRightsCmd(e, "revoke", "Revoke permissions from a role", revoke),
		newRemoveRoleCmd(e), newAccessListCmd(e), newAccessCheckCmd(e), newAccessTokenCmd(e),
	)
	return cli.AsGroup(cmd)
}

// rightsFlags holds the permission flags of grant and revoke.
type rightsFlags struct {
	read, write, create          []string
	readAll, writeAll, createAll bool
	administer                   bool
	keys                         *cli.KeyParser
}

func addRightsFlags(cmd *cobra.Command) *rightsFlags {
	r := &rightsFlags{keys: cli.NewKeyParser(cmd)}
	flags := cmd.Flags()
	flags.StringArrayVar(&r.read, "read", nil, "read keys with this `prefix`")
	flags.StringArrayVar(&r.write, "write", nil, "write and delete keys with this `prefix`")
	flags.StringArrayVar(&r.create, "create", nil,
		"create keys with this `prefix`, but not change or delete them (write-once)")
	flags.BoolVar(&r.readAll, "read-all", false, "read all keys")
	flags.BoolVar(&r.writeAll, "write-all", false, "write and delete all keys")
	flags.BoolVar(&r.createAll, "create-all", false, "create any key, but not change or delete keys (write-once)")
	flags.BoolVar(&r.administer, "administer", false,
		"admin: change membership, leadership and permissions, and inspect a node's disk")
	return r
}

// rights converts the flags to permissions, with parse for each prefix. It is a usage error if no
// permission is named.
func (r *rightsFlags) rights(parse func(flag, arg string) ([]byte, error)) (skiff.Rights, error) {
	rights := skiff.Rights{Administer: r.administer}
	for _, kind := range []struct {
		flag     string
		args     []string
		allKeys  bool
		prefixes *[][]byte
	}{
		{"--read", r.read, r.readAll, &rights.Read},
		{"--write", r.write, r.writeAll, &rights.Write},
		{"--create", r.create, r.createAll, &rights.Create},
	} {
		if kind.allKeys {
			*kind.prefixes = append(*kind.prefixes, []byte{})
		}
		for _, arg := range kind.args {
			prefix, err := parse(kind.flag, arg)
			if err != nil {
				return skiff.Rights{}, err
			}
			*kind.prefixes = append(*kind.prefixes, prefix)
		}
	}

	if len(rights.Read)+len(rights.Write)+len(rights.Create) == 0 && !r.administer {
		return skiff.Rights{}, cli.Usagef("no permission is named: use --read, --write, --create or --administer")
	}
	return rights, nil
}

// parsePrefix parses a prefix to grant. Without its *, the pattern for all keys would be empty, which
// is refused too.
func (r *rightsFlags) parsePrefix(flag, arg string) ([]byte, error) {
	if arg == "*" {
		return nil, cli.Usagef(`%s "*" is a literal prefix, not a pattern: for all keys, use %[1]s-all`, flag)
	}
	return r.keys.ParsePrefix(flag, arg)
}

// newRightsCmd returns the command "access grant" or "access revoke", as name says. The function
// change grants or revokes the permissions (rights) from the flags.
func newRightsCmd(
	e *cli.Env, name, short string, change func(skiff.Cluster, context.Context, string, skiff.Rights) error,
) *cobra.Command {
	cmd := &cobra.Command{
		Use:     name + " ROLE",
		Short:   short,
		Args:    cobra.ExactArgs(1),
		Example: fmt.Sprintf("  skiff access %s shop --read order/ --write order/", name),
	}

	flags := addRightsFlags(cmd)
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	parse := flags.parsePrefix
	if name == "revoke" { // a role can have a prefix that ends in *, and revoke refuses any that it lacks
		parse = func(_, arg string) ([]byte, error) { return flags.keys.Parse(arg) }
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rights, err := flags.rights(parse)
		if err != nil {
			return err
		}

		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			return change(cluster, ctx, args[0], rights)
		})
	}
	return cmd
}

// revoke removes permissions from a role. It fails unless the role has all of them, because a typo
// would otherwise leave the intended permission in force.
func revoke(cluster skiff.Cluster, ctx context.Context, name string, rights skiff.Rights) error {
	role, err := roleNamed(ctx, cluster, name)
	if err != nil {
		return err
	}

	for _, r := range []struct {
		right        string
		has, revoked [][]byte
	}{{"read", role.Read, rights.Read}, {"write", role.Write, rights.Write}, {"create", role.Create, rights.Create}} {
		for _, p := range r.revoked {
			if !slices.ContainsFunc(r.has, func(has []byte) bool { return bytes.Equal(has, p) }) {
				return fmt.Errorf("%w: role %q has no permission to %s %q; it has %s",
					cli.ErrNoSuchPermission, name, r.right, p, quotePrefixes(toStrings(r.has)))
			}
		}
	}
	if rights.Administer && !role.Administer {
		return fmt.Errorf("%w: role %q does not have the admin permission", cli.ErrNoSuchPermission, name)
	}

	return cluster.Revoke(ctx, name, rights)
}

// roleNamed returns the role with the given name, or cli.ErrNoSuchPermission.
func roleNamed(ctx context.Context, cluster skiff.Cluster, name string) (skiff.Role, error) {
	roles, err := cluster.Roles(ctx)
	if err != nil {
		return skiff.Role{}, err
	}
	for _, r := range roles {
		if r.Name == name {
			return r, nil
		}
	}
	return skiff.Role{}, fmt.Errorf("%w: there is no role %q", cli.ErrNoSuchPermission, name)
}

func newRemoveRoleCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove ROLE",
		Short:   "Remove a role and its access tokens",
		Args:    cobra.ExactArgs(1),
		Example: "  skiff access remove shop",
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			if _, err := roleNamed(ctx, cluster, args[0]); err != nil {
				return err
			}
			return cluster.RemoveRole(ctx, args[0])
		})
	}
	return cmd
}

// RoleRow is a role in JSON, with prefixes as text.
type RoleRow struct {
	Role       string   `json:"role"`
	Read       []string `json:"read"`
	Write      []string `json:"write"`
	Administer bool     `json:"administer"`
	Tokens     int      `json:"tokens"`
	Create     []string `json:"create"`
}

func newAccessListCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List roles and their permissions",
		Args:    cobra.NoArgs,
		Long:    `List roles and their permissions. Prefixes are quoted.`,
		Example: "  skiff access list",
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		roles, err := listRoles(cmd.Context(), c)
		if err != nil {
			return err
		}

		rows := make([]RoleRow, len(roles))
		for i, r := range roles {
			rows[i] = RoleRow{
				r.Name, toStrings(r.Read), toStrings(r.Write), r.Administer, r.Tokens, toStrings(r.Create),
			}
		}
		return cli.PrintRows(e.Stdout, format, rows, "ROLE\tREAD\tWRITE\tADMINISTER\tTOKENS\tCREATE",
			func(r RoleRow) string {
				return fmt.Sprintf("%s\t%s\t%s\t%t\t%d\t%s",
					r.Role, quotePrefixes(r.Read), quotePrefixes(r.Write),
					r.Administer, r.Tokens, quotePrefixes(r.Create))
			})
	})
	return cmd
}

func listRoles(ctx context.Context, c *cli.Client) (roles []skiff.Role, err error) {
	err = c.Cluster(ctx, func(ctx context.Context, cluster skiff.Cluster) (err error) {
		roles, err = cluster.Roles(ctx)
		return err
	})
	return roles, err
}

func toStrings(prefixes [][]byte) []string {
	all := make([]string, len(prefixes))
	for i, p := range prefixes {
		all[i] = string(p)
	}
	return all
}

// quotePrefixes formats prefixes for a table cell: quoted, or "-" if there are none.
func quotePrefixes(prefixes []string) string {
	if len(prefixes) == 0 {
		return "-"
	}
	all := make([]string, len(prefixes))
	for i, p := range prefixes {
		all[i] = fmt.Sprintf("%q", p)
	}
	return strings.Join(all, " ")
}

func newAccessCheckCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check ROLE read|write|create|administer [KEY]",
		Short: "Check whether a role has a permission",
		Args:  cobra.RangeArgs(2, 3),
		Long: `Print "yes" if ROLE may read, write or create KEY, or has the admin permission.
Otherwise the exit code is 9.`,
		Example: "  skiff access check shop write order/1",
	}

	keys := cli.NewKeyParser(cmd)
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		need, err := parsePermission(keys, args[1:])
		if err != nil {
			return err
		}

		roles, err := listRoles(cmd.Context(), c)
		if err != nil {
			return err
		}

		// Evaluate the roles locally, with the same code as the nodes.
		table := &access.Table{}
		for _, r := range roles {
			table.Roles = append(table.Roles, access.Role{
				Name:       r.Name,
				Read:       r.Read,
				Write:      r.Write,
				Create:     r.Create,
				Administer: r.Administer,
			})
		}
		if err := table.Check(access.Client(access.RoleNamed(args[0])), need); err != nil {
			return fmt.Errorf("%w: %w", skiff.ErrDenied, err)
		}

		_, err = fmt.Fprintln(e.Stdout, "yes")
		return err
	}
	return cmd
}

// parsePermission parses the arguments of "access check" that follow the role, such as "write KEY".
func parsePermission(keys *cli.KeyParser, args []string) (access.Need, error) {
	rights := map[string]access.Right{"read": access.Read, "write": access.Write, "create": access.Create}
	switch right, needsKey := rights[args[0]]; {
	case args[0] == "administer" && len(args) == 1:
		return access.Administration, nil
	case needsKey && len(args) == 2:
		key, err := keys.Parse(args[1])
		// Permissions are checked on internal keys, so add the prefix of the user key space.
		return access.Key(right, keyspace.Users.Name(key)), err
	}
	return access.Need{}, cli.Usagef("want 'read KEY', 'write KEY', 'create KEY' or 'administer'")
}

func newAccessTokenCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token ROLE",
		Short: "Create an access token for clients without a certificate",
		Args:  cobra.ExactArgs(1),
		Long: `Create an access token for ROLE and print it. A client passes it in
--token-file, which is read again for each connection, or in SKIFF_TOKEN. If the
cluster has a secret, the client needs no other TLS flag. With certificate
files, it also needs --tls-ca.

The cluster stores only a hash of the token. If the output is a file that others
can access, its mode becomes 0600.

--revoke revokes all tokens of the role.`,
		Example: `  skiff access token shop > token
  skiff get order/1 --token-file token`,
	}

	revoke := cmd.Flags().Bool("revoke", false, "revoke all access tokens of the role")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			if *revoke {
				if _, err := roleNamed(ctx, cluster, args[0]); err != nil {
					return err
				}
				return cluster.RevokeTokens(ctx, args[0])
			}

			if err := cli.MakePrivate(e.Stdout); err != nil {
				fmt.Fprintf(e.Stderr, "warning: others may be able to read the file with the token: %v\n", err)
			}
			token, err := cluster.NewToken(ctx, args[0])
			if err == nil {
				_, err = fmt.Fprintln(e.Stdout, token)
			}
			return err
		})
	}
	return cmd
}
