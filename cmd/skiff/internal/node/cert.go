package node

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/storage/outfile"
)

// certFiles holds the flags of the cert commands.
type certFiles struct {
	dir        string
	days       int
	replace    bool
	secretFile string
}

func NewCertCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Create TLS certificates",
		Long: `Create certificates for mutual TLS (mTLS), for a trial or a small cluster. First
create a certificate authority (CA), then a certificate for each node and each
client. Each pair is written to NAME.pem and NAME-key.pem.

Copy ca.pem and its own pair to each node and client. Keep ca-key.pem off the
nodes: anyone who has it can issue certificates.

A cluster with a secret needs none of these files. For curl, Prometheus, links
and mirrors, pass --secret-file to "ca" and "client". They then use the secret's
CA, and write its certificate to secret-ca.pem. For browsers, see the help of
"ca".`,
		Example: `  skiff cert ca
  skiff cert node db-1.example 10.0.0.1
  skiff cert client app
  skiff serve db-1.example:9490 --dir data --tls-ca ca.pem --tls-cert db-1.example.pem --tls-key db-1.example-key.pem
  skiff get k --node db-1.example:9490 --tls-ca ca.pem --tls-cert app.pem --tls-key app-key.pem`,
	}

	var f certFiles
	flags := cmd.PersistentFlags()
	flags.StringVar(&f.dir, "dir", ".", "`directory` of the certificate files")
	flags.StringVar(&f.secretFile, "secret-file", "", "use the CA of the newest secret in this `file`")
	flags.IntVar(&f.days, "days", 0, "validity in days, up to 292 years (default 365; 3650 for a CA)")
	flags.BoolVar(&f.replace, "replace", false, "overwrite existing files; running nodes reload them immediately")

	cmd.AddCommand(
		&cobra.Command{
			Use:   "ca [HOST...]",
			Short: "Create a certificate authority (CA): ca.pem and ca-key.pem",
			Long: `Create a certificate authority (CA): ca.pem and ca-key.pem. With --secret-file,
write the secret's CA to secret-ca.pem instead.

For a browser, also name the hosts of the web UI. The command then writes
browser-ca.pem, whose name constraints permit only those hosts and their
subdomains. A holder of the secret cannot impersonate other sites with it.
For a URL with the IP address of a node behind NAT, name both its public and its
local address.`,
			Example: `  skiff cert ca --dir certs
  skiff cert ca --secret-file cluster.secret
  skiff cert ca --secret-file cluster.secret db-1.example db-2.example 10.0.0.3`,
			RunE: func(_ *cobra.Command, hosts []string) error {
				if len(hosts) > 0 {
					return f.exportBrowserCAs(e, hosts)
				}
				if f.secretFile != "" {
					return f.exportSecretCAs(e)
				}
				_, pair, err := secure.NewAuthority("Skiff authority", f.lifetime(3650))
				return f.writePair(e, "ca", pair, err)
			},
		},
		&cobra.Command{
			Use:     "node HOST...",
			Short:   "Create a node certificate for all its host names and IP addresses",
			Args:    cobra.MinimumNArgs(1),
			Example: "  skiff cert node db-1.example 10.0.0.1",
			RunE: func(_ *cobra.Command, hosts []string) error {
				if err := checkHosts(hosts); err != nil {
					return err
				}

				if f.secretFile != "" {
					return cli.Usagef("a node with the secret needs no certificate: give it --secret-file; " +
						"for a node with certificate files, leave out --secret-file (SKIFF_SECRET_FILE) here")
				}

				ca, err := f.loadIssuer(e, hosts[0])
				if err != nil {
					return err
				}
				pair, err := ca.Member(hosts, f.lifetime(365))
				return f.writePair(e, hosts[0], pair, err)
			},
		},
		&cobra.Command{
			Use:     "client NAME",
			Short:   "Create a client certificate",
			Args:    cobra.ExactArgs(1),
			Example: "  skiff cert client app --days 90",
			RunE: func(_ *cobra.Command, args []string) error {
				ca, err := f.loadIssuer(e, args[0])
				if err != nil {
					return err
				}
				pair, err := ca.Client(args[0], f.lifetime(365))
				if err := f.writePair(e, args[0], pair, err); err != nil || f.secretFile == "" {
					return err
				}
				return f.exportSecretCAs(e)
			},
		},
	)
	return cli.AsGroup(cmd)
}

// checkHosts returns a usage error unless each host is a host name or an IP address.
func checkHosts(hosts []string) error {
	for _, host := range hosts {
		const anyPort = "1" // Parse needs a port, but only the host is checked
		parsed, err := address.Parse(net.JoinHostPort(host, anyPort))
		if err != nil || address.Host(parsed.String()) != strings.ToLower(host) {
			return cli.Usagef("%q is not a host name or an IP address", host)
		}
	}
	return nil
}

// lifetime returns the validity of a new certificate: --days if it is set, otherwise defaultDays.
func (f *certFiles) lifetime(defaultDays int) time.Duration {
	days := defaultDays
	if f.days != 0 {
		days = f.days
	}

	const day = 24 * time.Hour
	return min(time.Duration(days), math.MaxInt64/day) * day // at most 292 years
}

// paths returns the file names of the certificate and the key with the given name.
func (f *certFiles) paths(name string) (cert, key string) {
	return filepath.Join(f.dir, name+".pem"), filepath.Join(f.dir, name+"-key.pem")
}

// loadIssuer reads the certificate authority from ca.pem and ca-key.pem, or derives it from the
// newest secret, to issue the pair with the given name.
func (f *certFiles) loadIssuer(e *cli.Env, name string) (*secure.Authority, error) {
	if lower := strings.ToLower(name); lower == "ca" || lower == "ca-key" { // macOS and Windows ignore the case
		return nil, cli.Usagef("the files of %q would overwrite the CA's key: choose another name", name)
	}

	if strings.EqualFold(name, secretCAName) || strings.EqualFold(name, browserCAName) {
		return nil, cli.Usagef("the files of %q would overwrite the CA's certificate: choose another name", name)
	}

	if f.secretFile != "" {
		all, err := secure.LoadSecrets(f.secretFile)
		if err != nil {
			return nil, err
		}
		return all[len(all)-1], nil
	}

	certFile, keyFile := f.paths("ca")
	cert, err := secure.ReadPEM(certFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; create a CA first, with: skiff cert ca --dir %s", err, shell.Quote(f.dir))
	}
	key, keyErr := secure.ReadPEM(keyFile)
	if err := errors.Join(err, keyErr); err != nil {
		return nil, err
	}

	a, err := secure.LoadAuthority(secure.Pair{Cert: cert, Key: key})
	if err != nil {
		return nil, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
	}

	// This is no error, because the nodes may trust a newer CA certificate with the same key.
	if time.Now().After(a.Until()) {
		fmt.Fprintf(e.Stderr, "warning: the CA in %s expired at %s; unless it was renewed with the same key, "+
			"create a new CA, and replace all certificates\n", certFile, a.Until().Format(time.RFC3339))
	}
	return a, nil
}

// secretCAName names the file with the secrets' CA certificates. It is not "ca", because a migration
// needs both files.
const secretCAName = "secret-ca"

// browserCAName names the file with the same CAs, but with name constraints. Nodes cannot use it.
const browserCAName = "browser-ca"

// exportSecretCAs writes the CA certificates of all secrets.
func (f *certFiles) exportSecretCAs(e *cli.Env) error {
	return f.exportCAs(e, secretCAName, func(ca *secure.Authority) ([]byte, error) { return ca.PEM(), nil })
}

// exportBrowserCAs writes the CA certificates of all secrets, constrained to hosts.
func (f *certFiles) exportBrowserCAs(e *cli.Env, hosts []string) error {
	if f.secretFile == "" {
		return cli.Usagef("only the CA of a secret takes hosts: add --secret-file, or leave them out")
	}
	if err := checkHosts(hosts); err != nil {
		return err
	}
	return f.exportCAs(e, browserCAName, func(ca *secure.Authority) ([]byte, error) { return ca.Constrained(hosts) })
}

// exportCAs writes a certificate for each secret, and prints the file name. It needs no --replace,
// because the file can be derived again.
func (f *certFiles) exportCAs(e *cli.Env, base string, certificateOf func(*secure.Authority) ([]byte, error)) error {
	all, err := secure.LoadSecrets(f.secretFile)
	if err != nil {
		return err
	}
	var bundle []byte
	for _, ca := range all {
		certificate, err := certificateOf(ca)
		if err != nil {
			return err
		}
		bundle = append(bundle, certificate...)
	}

	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	name, _ := f.paths(base)
	file, err := prepareFile(name, bundle, 0o644)
	if err != nil {
		return err
	}
	if err := outfile.CommitAll(file); err != nil {
		return err
	}

	_, err = fmt.Fprintln(e.Stdout, name)
	return err
}

// writePair writes a certificate and its key, and prints the file names. err is the error from
// creating the pair. If it is not nil, writePair only returns it.
func (f *certFiles) writePair(e *cli.Env, name string, pair secure.Pair, err error) error {
	if err != nil {
		return err
	}
	if name != filepath.Base(name) || name == "." || name == ".." {
		return cli.Usagef("%q cannot be the name of a file", name)
	}
	if f.days < 0 {
		return cli.Usagef("--days %d is negative", f.days)
	}

	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}

	// NAME-key.pem is both the key of NAME and the certificate of NAME-key.
	certFile, keyFile := f.paths(name)
	switch {
	case hasOnly(certFile, "PRIVATE KEY"):
		return cli.Usagef("%s is the private key of another certificate: choose another name", certFile)
	case hasOnly(keyFile, "CERTIFICATE"):
		return cli.Usagef("%s is a certificate, and not the key of %q: choose another name", keyFile, name)
	}

	for _, file := range []string{certFile, keyFile} {
		switch _, err := os.Lstat(file); {
		case err == nil && !f.replace:
			return fmt.Errorf("%s exists; use --replace to replace it", file)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return err
		}
	}

	// Write both files before either is replaced. On a full disk, the old pair must stay intact.
	key, err := prepareFile(keyFile, pair.Key, 0o600)
	if err != nil {
		return err
	}
	cert, err := prepareFile(certFile, pair.Cert, 0o644)
	if err != nil {
		key.Discard()
		return err
	}

	if err := outfile.CommitAll(key, cert); err != nil {
		return err
	}

	_, err = fmt.Fprintf(e.Stdout, "%s\n%s\n", keyFile, certFile)
	return err
}

// hasOnly reports whether a regular file has exactly one PEM block, of the given type. An
// "EC PRIVATE KEY" counts as a "PRIVATE KEY".
func hasOnly(file, blockType string) bool {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // reading a pipe would block
		return false
	}

	content, _ := os.ReadFile(file) // a file that is not readable can still be replaced
	first, rest := pem.Decode(content)
	second, _ := pem.Decode(rest)
	return first != nil && strings.HasSuffix(first.Type, blockType) && second == nil
}

// prepareFile writes the replacement of a file, which the caller commits or discards. An existing
// certificate keeps its mode. A key (mode 0600) always becomes readable by its owner only.
func prepareFile(name string, content []byte, mode fs.FileMode) (*outfile.File, error) {
	_, statErr := os.Stat(name)
	f, err := cli.CreateOutput(name)
	if err != nil {
		return nil, err
	}

	isRegular := f.Path != "" // not standard output, a device or a pipe
	isKey := mode == 0o600
	isNew := errors.Is(statErr, fs.ErrNotExist)
	if isRegular && (isKey || isNew) {
		err = f.Chmod(mode)
	}
	if err == nil {
		_, err = f.Write(content)
	}
	if err != nil {
		f.Discard()
		return nil, err
	}
	return f, nil
}
