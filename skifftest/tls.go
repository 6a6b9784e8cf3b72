package skifftest

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// tlsFiles holds a cluster's CA and the directory of its certificates.
type tlsFiles struct {
	dir string
	ca  *secure.Authority
	mu  sync.Mutex // held while a client's certificate is looked up or created
}

// memberName is in the certificate of all nodes.
const memberName = "member"

// WithTLS gives all nodes and clients certificates, so that the cluster can have roles.
// [Cluster.Client] has the role "client", which has no permissions until you call
// [skiff.Cluster.Grant].
func WithTLS() Option {
	return func(c *Cluster) {
		authority, pair, err := secure.NewAuthority("skifftest", 365*24*time.Hour)
		if err != nil {
			c.t.Fatal(err)
		}

		c.tls = &tlsFiles{dir: c.t.TempDir(), ca: authority}
		c.writeTLSFile("ca.pem", pair.Cert)
		c.ReplaceCertificates()

		options := c.tls.options(memberName)
		c.optionFuncs = append(c.optionFuncs, func(_ int, o *skiff.Options) { o.TLS = options })
	}
}

// options returns the TLS options that use the certificate file with the given name.
func (f *tlsFiles) options(name string) *skiff.TLS {
	pair := filepath.Join(f.dir, name+".pem") // certificate and key share a file, to be replaced atomically
	return &skiff.TLS{CAFile: filepath.Join(f.dir, "ca.pem"), CertFile: pair, KeyFile: pair, MemberName: memberName}
}

// writeTLSFile atomically replaces a file in the directory of the certificates.
func (c *Cluster) writeTLSFile(name string, content []byte) {
	c.t.Helper()
	path := filepath.Join(c.tls.dir, name)
	if err := errors.Join(os.WriteFile(path+".new", content, 0o600), os.Rename(path+".new", path)); err != nil {
		c.t.Fatal(err)
	}
}

// ReplaceCertificates gives the nodes of a cluster made [WithTLS] new certificates. Running nodes use
// them for their next connections.
func (c *Cluster) ReplaceCertificates() {
	c.t.Helper()
	if c.tls == nil {
		c.t.Fatal("the cluster has no certificates to replace; pass WithTLS to New")
	}

	pair, err := c.tls.ca.Member([]string{memberName}, 365*24*time.Hour)
	if err != nil {
		c.t.Fatal(err)
	}
	c.writeTLSFile(memberName+".pem", slices.Concat(pair.Cert, pair.Key))
}

// TLS returns the options for a client with a role, see [skiff.DialOptions]. They are nil for a
// cluster without TLS. It can be called from any goroutine.
func (c *Cluster) TLS(role string) *skiff.TLS {
	c.t.Helper()
	if c.tls == nil {
		return nil
	}

	c.tls.mu.Lock()
	defer c.tls.mu.Unlock()
	options := c.tls.options("client-" + role)
	if _, err := os.Stat(options.CertFile); err == nil {
		return options
	}

	pair, err := c.tls.ca.Client(role, 365*24*time.Hour)
	if err != nil {
		c.t.Fatal(err)
	}
	c.writeTLSFile("client-"+role+".pem", slices.Concat(pair.Cert, pair.Key))
	return options
}
