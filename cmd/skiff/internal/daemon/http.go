package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/pprof"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/skiffprom"
	"github.com/skiffdb/skiff/web"
)

// HTTPOptions configures an HTTP server of a command: --http of serve, mirror and outbox serve, or
// --api of serve.
type HTTPOptions struct {
	flag    string // name of the address flag; empty means --http
	Address string
	pprof   bool
	hosts   []string // --http-host: names allowed in the Host header
	Conns   int      // connection limit; 0 derives it from the file descriptor budget

	// Member is the address of the node whose TLS files the server uses, if any. The server then
	// ignores the same replaced files as that node, such as another host's certificate.
	Member string

	Protocols   []string // ALPN protocols in addition to HTTP/1.1
	corsOrigins []string // normalized origins that may read why a request was refused (CORS)
	keyBytes    int      // room for a key in the request line
}

// AddHTTPFlags adds the flags of serve for its monitoring server: --http, --http-host and --pprof.
func AddHTTPFlags(flags *pflag.FlagSet) *HTTPOptions {
	o := &HTTPOptions{}
	flags.StringVar(&o.Address, "http", "",
		"`host:port` that serves the web UI at /, /metrics, /healthz and /readyz; with TLS, all but the last two need a client certificate")
	cli.AddList(flags, &o.hosts, "http-host", "",
		"host `names` under which the web UI and profiles are served without TLS, besides IP addresses and localhost")
	flags.BoolVar(&o.pprof, "pprof", false, "also serve /debug/pprof at --http")
	return o
}

// CheckExposure returns an error if other machines could read the pprof profiles, which expose
// memory contents. The caller sets allowed to skip the check, with TLS or --insecure.
func (o *HTTPOptions) CheckExposure(allowed bool) error {
	_, _, err := net.SplitHostPort(o.Address)
	exposed := err == nil && !o.IsLoopback() // Listen reports an invalid address
	if o.pprof && exposed && !allowed {
		return cli.Usagef("%s has no authentication, so any client could read the profiles, which expose memory contents: "+
			"use TLS, or --insecure", o.Address)
	}
	return nil
}

// IsLoopback reports whether only this machine can reach the address.
func (o *HTTPOptions) IsLoopback() bool {
	host, _, _ := net.SplitHostPort(o.Address)
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// HTTPServer is a running HTTP server, for example for metrics, probes and profiles. It can run
// before its node has started, and after the node has stopped.
type HTTPServer struct {
	server *http.Server
	served chan error // the result of Serve
}

// Listen starts a server for handler, with HTTPS if tlsOptions is not nil, and prints its address.
// If no address is set, it returns a nil server.
func (o *HTTPOptions) Listen(e *cli.Env, handler http.Handler, tlsOptions *skiff.TLS) (*HTTPServer, error) {
	switch _, _, err := net.SplitHostPort(o.Address); {
	case o.Address == "" && o.pprof:
		return nil, cli.Usagef("--pprof needs --http")
	case o.Address == "":
		return nil, nil
	case err != nil:
		return nil, cli.Usagef("%s: %w", cmp.Or(o.flag, "--http"), err)
	}

	l, err := net.Listen("tcp", o.Address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmp.Or(o.flag, "--http"), err)
	}
	if tlsOptions != nil {
		layer, err := secure.New(secure.Config(*tlsOptions))
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		if member, err := address.Parse(o.Member); err == nil {
			_ = layer.Identify(member.String()) // the node's start returns the same error
		}
		l = layer.Listener(l, o.Protocols...)
	}

	s := &HTTPServer{server: o.NewServer(e, handler), served: make(chan error, 1)}
	go func() { s.served <- s.server.Serve(l) }()
	fmt.Fprintf(e.Stderr, "%s on %s\n", strings.TrimPrefix(cmp.Or(o.flag, "--http"), "--"), l.Addr())
	return s, nil
}

// NewServer returns an unstarted server for handler, with timeouts and a connection limit.
func (o *HTTPOptions) NewServer(e *cli.Env, handler http.Handler) *http.Server {
	conns := newHTTPConns(cmp.Or(o.Conns, descriptors.Plan().HTTP), o.corsOrigins...)
	return &http.Server{
		Handler:           conns.limitRequests(handler),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      2 * time.Minute, // a CPU profile takes 30 s by default
		// Longer than the idle timeout of common load balancers. Otherwise a balancer could send a
		// request on a connection that the server has just closed.
		IdleTimeout:    620 * time.Second,
		HTTP2:          web.HTTP2Config(),
		MaxHeaderBytes: 64<<10 + o.keyBytes,
		ConnState:      conns.onStateChange,
		ErrorLog:       log.New(withoutProbes{e.Stderr}, "http: ", log.LstdFlags),
	}
}

// abandonedHandshake matches the line of net/http for a client that has closed its connection before
// the TLS handshake was complete. The TCP check of a load balancer does that every few seconds.
var abandonedHandshake = regexp.MustCompile(`TLS handshake error from \S+: (EOF|.*: connection reset by peer)\n$`)

// withoutProbes is a log that omits abandoned handshakes.
type withoutProbes struct{ to io.Writer }

func (w withoutProbes) Write(line []byte) (int, error) {
	if abandonedHandshake.Match(line) {
		return len(line), nil
	}
	return w.to.Write(line)
}

// ListenWithRetry is like Listen, but retries while the booting machine does not have the address
// yet. The server decompresses request bodies, such as batches of events.
func (o *HTTPOptions) ListenWithRetry(
	ctx context.Context, e *cli.Env, handler http.Handler, tlsOptions *skiff.TLS,
) (s *HTTPServer, err error) {
	err = RetryDuringBoot(ctx, e, nil, "", func() error {
		s, err = o.Listen(e, httputil.Decompress(handler), tlsOptions)
		return err
	})
	return s, err
}

// Close waits up to a second for running requests, and then closes the server. s may be nil.
func (s *HTTPServer) Close() error {
	if s == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if s.server.Shutdown(ctx) != nil {
		_ = s.server.Close() // for example during a profile
	}

	if err := <-s.served; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("http: %w", err)
	}
	return nil
}

// Handler serves the web UI, metrics, probes and profiles of a node, which need not be running.
func (o *HTTPOptions) Handler(node *skiff.Node) http.Handler {
	mux, private := o.Mux(MetricsHandler(CollectorsOf(node)...))
	ui := o.WebUI(node)
	private.Handle("/{$}", ui)
	private.Handle("/{file}", ui)
	addProbes(mux, node)
	return mux
}

// Mux returns the server's root mux, which serves /metrics, and a mux for private pages, which gets
// all other paths. With --pprof, the private mux serves profiles. The caller adds its own pages.
//
// With TLS, metrics and private pages require a client certificate. Without TLS, private pages
// require a trusted Host header, against DNS rebinding.
func (o *HTTPOptions) Mux(metrics http.Handler) (mux, private *http.ServeMux) {
	mux, private = http.NewServeMux(), http.NewServeMux()
	mux.Handle("/", requireCertificate(o.requireTrustedHost(private)))
	mux.Handle("GET /metrics", requireCertificate(metrics))

	if o.pprof {
		private.HandleFunc("/debug/pprof/", pprof.Index)
		private.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		private.HandleFunc("/debug/pprof/profile", pprof.Profile)
		private.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		private.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux, private
}

// CollectorsOf returns the collectors of all metrics that the command exports for a node.
func CollectorsOf(node *skiff.Node) []prometheus.Collector {
	return []prometheus.Collector{
		skiffprom.New(node),
		skiffprom.NewLinks(node.DB()),
		skiffprom.NewMirrors(node.DB()),
	}
}

// MetricsHandler serves the metrics of the given collectors, plus Go runtime and process metrics.
func MetricsHandler(c ...prometheus.Collector) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(append(c,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))...)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

// requireCertificate rejects TLS requests that have no verified client certificate.
func requireCertificate(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if httputil.LacksCertificate(r) {
			http.Error(w, "this needs a client certificate", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// ProbeTarget is the subset of a node's methods that health probes use.
type ProbeTarget interface {
	State() skiff.State
	Stats() skiff.Stats
}

// addProbes adds /healthz, which fails if the process should be restarted, and /readyz, which fails
// if it should get no requests.
func addProbes(mux *http.ServeMux, node ProbeTarget) {
	for path, probe := range Probes {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			ok, line := probe(visibleTo(r, node))
			AnswerProbe(w, ok, line)
		})
	}
}

// visibleTo returns the node as the sender of r may see it. A group's name can be a customer's, so
// with TLS it needs a client certificate.
func visibleTo(r *http.Request, node ProbeTarget) ProbeTarget {
	if httputil.LacksCertificate(r) {
		return groupHider{node}
	}
	return node
}

// groupHider removes the group from the leader's address, which /readyz shows.
type groupHider struct{ ProbeTarget }

func (h groupHider) Stats() skiff.Stats {
	s := h.ProbeTarget.Stats()
	s.Leader, _ = address.SplitGroup(s.Leader)
	return s
}

// Probes maps the path of each health probe to its check, which returns the result and the response
// text. /healthz fails if the process should be restarted, and /readyz fails if it should get no
// requests. A probe may use any method: HAProxy's default is OPTIONS.
var Probes = map[string]func(ProbeTarget) (ok bool, line string){
	"/healthz": func(node ProbeTarget) (bool, string) {
		state := node.State()
		return state != skiff.StateFailed && state != skiff.StateRemoved, string(state)
	},
	"/readyz": func(node ProbeTarget) (bool, string) {
		s := node.Stats()
		if !s.Ready {
			return false, "not ready: " + string(s.State)
		}
		return true, "ready, the leader is " + s.Leader
	},
}

// AnswerProbe sends line as the response to a probe, with status 200 if ok is set and 503
// otherwise.
func AnswerProbe(w http.ResponseWriter, ok bool, line string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	fmt.Fprintln(w, line)
}
