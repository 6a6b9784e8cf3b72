package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/sources"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// AddTLSFlags adds the TLS flags that all networked commands share.
func AddTLSFlags(flags *pflag.FlagSet, o *skiff.TLS) {
	flags.StringVar(&o.SecretFile, "secret-file", "", "`file` with the cluster's secret; enables TLS, and gives full access")
	flags.StringVar(&o.CAFile, "tls-ca", "", "`file` with the trusted CA certificates; enables TLS")
	flags.StringVar(&o.CertFile, "tls-cert", "", "certificate `file` of this node or client (mTLS)")
	flags.StringVar(&o.KeyFile, "tls-key", "", "private key `file` for --tls-cert")
	flags.StringVar(&o.MemberName, "tls-member-name", "", "`name` that every member's certificate must have (default: the member's host)")
	flags.BoolVar(&o.AllowPlain, "tls-allow-plain", false, "also allow plaintext connections, while migrating a cluster to TLS")
}

// TLSOptions validates the TLS flags and returns o, or nil if no flag is set. token is a client's
// access token, or "". With a token, a client needs no certificate, and no flag at all if the token
// carries the CA's fingerprint.
func TLSOptions(o *skiff.TLS, token string) (*skiff.TLS, error) {
	if secure.ContainsSecret(token) {
		return nil, Usagef("the access token is the cluster's secret: pass its file as --secret-file")
	}
	if err := secure.CheckFormat(token); err != nil {
		return nil, Usagef("the access token %w", err)
	}

	switch hasToken := token != ""; {
	case *o == (skiff.TLS{}) && hasToken && !secure.HasFingerprint(token):
		return nil, Usagef("an access token needs TLS: use --tls-ca")
	case *o == (skiff.TLS{}):
		return nil, nil
	case hasToken && o.AllowPlain:
		return nil, Usagef("an access token is not sent without TLS: leave out --tls-allow-plain")
	case o.SecretFile != "" && (o.CertFile != "" || o.KeyFile != ""):
		return nil, Usagef("--secret-file (SKIFF_SECRET_FILE) replaces --tls-cert and --tls-key: use only one kind")
	case o.SecretFile != "": // valid
	case o.CAFile == "":
		return nil, Usagef("--tls-ca (SKIFF_TLS_CA) is missing")
	case o.CertFile == "" && o.KeyFile == "" && hasToken: // valid
	case o.CertFile == "":
		return nil, Usagef("--tls-cert (SKIFF_TLS_CERT) is missing")
	case o.KeyFile == "":
		return nil, Usagef("--tls-key (SKIFF_TLS_KEY) is missing")
	}
	return o, nil
}

// CheckMDNS refuses an mDNS source in nodes unless cmd's settings require TLS. It is for commands that
// dial the discovered addresses instead of the source, so that [skiff.Dial] does not refuse it.
func CheckMDNS(e *Env, cmd *cobra.Command, nodes []string) error {
	value := func(flag string) string { return cmd.Flag(flag).Value.String() }
	hasTLS := value("secret-file")+value("tls-ca")+value("token-file")+strings.TrimSpace(e.Getenv("SKIFF_TOKEN")) != ""
	if err := sources.NeedsTLS(nodes); err != nil && (!hasTLS || value("tls-allow-plain") == "true") {
		return Usagef("%w", err)
	}
	return nil
}

// WithOtherCertificate adds a hint to use flag if err shows that another cluster refused the
// connection over TLS. That cluster requires a certificate from its own CA, and the command used
// this cluster's certificate or no certificate.
func WithOtherCertificate(err error, flag string) error {
	if problem.Has(err, problem.TLSRequired, problem.CertificateRefused, problem.BadCertificate) {
		return fmt.Errorf("%w; to connect with a certificate from that cluster's CA, use %s", err, flag)
	}
	return err
}
