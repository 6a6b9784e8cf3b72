package daemon

import (
	"cmp"
	"net"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/web"
)

// APIOptions holds the flags of serve for the HTTP key-value API.
type APIOptions struct {
	HTTPOptions
	web.Options
}

// AddAPIFlags adds --api and its companions. The API gets a quarter of the connections that the file
// descriptor limit allows for clients, and at least 16.
func AddAPIFlags(flags *pflag.FlagSet) *APIOptions {
	o := &APIOptions{
		flag:      "--api",
		Conns:     max(descriptors.Plan().Clients/4, 16),
		Protocols: []string{"h2"},
	}
	flags.StringVar(&o.Address, "api", "",
		"serve the HTTP key-value API at this `host:port`; with TLS, clients need a certificate or an access token")
	cli.AddList(flags, &o.Origins, "api-origin", "",
		"browser `origins` that may use --api (CORS), such as https://app.example")
	flags.DurationVar(&o.Timeout, "api-timeout", 0,
		"timeout of a request at --api; set it no higher than the clients' (default 10s)")
	return o
}

// Check validates the flags. It rejects a non-loopback address without TLS, unless insecure is set.
// It also lowers node.MaxClients by the number of connections reserved for the API, and raises the
// API's memory and request lines to fit the node's size limits.
func (o *APIOptions) Check(node *skiff.Options, hasGroups bool, insecure bool) error {
	switch {
	case o.Address == "" && len(o.Origins) > 0:
		return cli.Usagef("--api-origin needs --api")
	case o.Timeout < 0:
		return cli.Usagef("--api-timeout: %v is negative", o.Timeout)
	case o.Address == "":
		return nil
	case hasGroups:
		return cli.Usagef("--api serves the keys of one node, and --group runs several: use package web in a program of your own")
	case !hasPort(o.Address):
		return cli.Usagef("--api: %q is not host:port", o.Address)
	case !o.IsLoopback() && node.TLS == nil && !insecure:
		return cli.Usagef("%s has no authentication, so any client could read and write all keys: use TLS, or --insecure",
			o.Address)
	}

	for _, origin := range o.Origins {
		normalized, err := httputil.NormalizeOrigin(origin)
		if err == nil {
			err = http.NewCrossOriginProtection().AddTrustedOrigin(normalized)
		}
		if err != nil {
			return cli.Usagef("--api-origin: %w", err)
		}
		o.corsOrigins = append(o.corsOrigins, normalized)
	}

	o.MaxStreams = max(o.Conns/2, 1)                  // leave the other half for short requests
	const defaultMemory, bodiesInMemory = 64 << 20, 4 // see web.Options.Memory
	o.Memory = max(defaultMemory, bodiesInMemory*int64(node.MaxBatchSize))

	const defaultKeySize, escapedByte = 64 << 10, len("%FF") // see skiff.Limits.MaxKeySize
	o.keyBytes = escapedByte * cmp.Or(node.MaxKeySize, defaultKeySize)
	node.MaxClients = max(descriptors.Plan().Clients-o.Conns, 1)
	return nil
}

func hasPort(address string) bool {
	_, _, err := net.SplitHostPort(address)
	return err == nil
}

// Publish serves the HTTP key-value API of node until the caller calls stop. Without --api it does
// nothing. The caller publishes each started node anew, so the port is closed while a failed node
// waits for its restart, and clients fail over to another node.
func (o *APIOptions) Publish(e *cli.Env, tlsOptions *skiff.TLS, node *skiff.Node) (stop func() error, err error) {
	if o.Address == "" {
		return func() error { return nil }, nil
	}

	options := o.Options
	if tlsOptions == nil { // Check has required a loopback address, or --insecure
		options.Anonymous = secure.AsPlainClient(node).(*skiff.DB)
	}

	server, err := o.Listen(e, withProbes(node, web.Handler(node.DB(), options)), tlsOptions)
	return server.Close, err
}

// withProbes serves /healthz and /readyz, and passes all other requests to keyAPI. Load balancers
// probe the port that they send traffic to. Probes need no token, and may use any Host header.
// keyAPI would answer a probe by OPTIONS with 204 in every state. A ServeMux is not used, because it
// would redirect PUT /kv/a//b to a different key.
func withProbes(node ProbeTarget, keyAPI http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		probe := Probes[r.URL.Path]
		if probe == nil {
			keyAPI.ServeHTTP(w, r)
			return
		}
		ok, line := probe(visibleTo(r, node))
		AnswerProbe(w, ok, line)
	})
}
