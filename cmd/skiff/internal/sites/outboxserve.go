package sites

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/outbox"
)

func newOutboxServeCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve --dir DIR --http ADDRESS",
		Short: "Accept events over HTTP and deliver them",
		Long: `Accept events over HTTP at ADDRESS (HOST:PORT) and deliver them, until SIGINT,
SIGTERM or SIGHUP. The cluster may be unreachable, even at startup.

  POST /        Stores the body as an event.
                201  on disk; {"key": "…"} is its future key in the cluster
                400  incomplete request
                413  the event exceeds --max-event
                507  the outbox or the disk is full
                After an error, nothing is stored and {"error": "…"} says why.
  GET /status   The backlog, its oldest event, and why delivery is stalled:
                {"pending": 2, "bytes": 34, "oldest": "…", "trouble": "…"}

A POST that gets no response may have stored its event. Put an ID into each
event, so that readers can deduplicate retries.

On the loopback interface, any local program can post events over plain HTTP.
Other addresses need one of these:

  --http-token-file FILE --insecure
      Plain HTTP, for a private network. Clients send the token in FILE as
      "Authorization: Bearer TOKEN".
  --secret-file FILE, --tls-cert FILE
      HTTPS, for clients with the token of --http-token-file, or with a
      certificate whose role may write --prefix. Others get 403, or 503 until
      the cluster has answered once for their role. The certificate in FILE must
      name a host, as those from 'skiff cert node' do. It and the secret make a
      member, so use them only where a node could run.`,
		Example: `  skiff outbox serve --dir /var/lib/skiff-outbox --http 127.0.0.1:9480 --prefix sensor/
  curl --data-binary '{"temperature": 21}' http://127.0.0.1:9480/`,
		Args: cobra.NoArgs,
	}

	o := addOutboxDir(e, cmd)
	o.addEventFlags()
	httpOptions := &daemon.HTTPOptions{Conns: min(descriptors.Plan().Clients, maxOutboxConns)}
	cmd.Flags().StringVar(&httpOptions.Address, "http", "", "accept events at this `host:port`")
	tokenFile := cmd.Flags().String("http-token-file", "", "`file` with the bearer token that clients must send")
	insecure := cmd.Flags().Bool("insecure", false, "allow a non-loopback address without TLS")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s := &outboxServer{maxEvent: o.options.MaxEvent, insecure: *insecure}
		if err := o.Check(); err != nil {
			return err
		}
		if httpOptions.Address == "" {
			return cli.Usagef("--http is missing: it names the address that takes events, as in --http 127.0.0.1:9480")
		}
		if *tokenFile != "" {
			var err error
			if s.token, err = cli.ReadToken("--http-token-file", *tokenFile); err != nil {
				return err
			}
		}
		tlsOptions, err := s.serverTLS(o.Client, httpOptions)
		if err != nil {
			return err
		}

		o.options.Logger = e.NewLogger(slog.LevelInfo)
		s.box, err = o.Open(cmd.Context(), true, func(ctx context.Context) (*skiff.DB, error) {
			return o.connect(ctx, skiff.DialOptions{})
		})
		if err != nil {
			return err
		}

		s.roles = newPosterRoles(o.mayPost)
		defer s.roles.close()

		server, err := httpOptions.ListenWithRetry(cmd.Context(), e, s.handler(), tlsOptions)
		if err == nil {
			daemon.NotifyService(e, daemon.ServiceReady)
			<-cmd.Context().Done()
			daemon.NotifyService(e, daemon.ServiceStopping)
			err = server.Close()
		}
		return errors.Join(err, s.box.Close())
	}

	cli.UseAsyncLog(e, cmd)
	cli.AddLogFormat(cmd)
	return cmd
}

// mayPost asks the cluster whether a role may write the outbox's prefix. Without --prefix, the role
// must be allowed to write all keys.
func (o *outboxDir) mayPost(ctx context.Context, role string) error {
	db, err := o.connect(ctx, skiff.DialOptions{})
	if err != nil {
		return outboxFailure(err)
	}
	defer func() { _ = db.Close() }() // the answer does not depend on it
	return mayWritePrefix(ctx, db, role, o.options.Prefix)
}

// maxOutboxConns bounds the connections of "outbox serve". Each can hold an event in memory.
const maxOutboxConns = 256

// outboxServer accepts events over HTTP.
type outboxServer struct {
	box      *outbox.Outbox
	roles    *posterRoles
	maxEvent int
	token    string // bearer token; "" if not required
	insecure bool   // the token may cross the network in plain text
}

// serverTLS returns the TLS settings for HTTPS, or nil for plain HTTP. It returns an error if the
// address is not loopback, and clients would need neither a certificate nor a token, or would send
// the token in plain text without --insecure.
func (s *outboxServer) serverTLS(c *cli.Client, h *daemon.HTTPOptions) (*skiff.TLS, error) {
	if _, _, err := net.SplitHostPort(h.Address); err != nil {
		return nil, cli.Usagef("--http: %w", err)
	}
	o, err := c.CompleteOptions(skiff.DialOptions{})
	if err != nil || h.IsLoopback() {
		return nil, err // local programs need no certificates
	}

	if o.TLS != nil && o.TLS.SecretFile != "" {
		return o.TLS, nil
	}
	if o.TLS != nil && o.TLS.CertFile != "" {
		pair, err := secure.LoadPair(o.TLS.CertFile, o.TLS.KeyFile)
		// Use the certificate only if it names a host. A client certificate names none, so HTTP
		// clients could not verify it as a server certificate.
		if err != nil || len(pair.Leaf.DNSNames)+len(pair.Leaf.IPAddresses) > 0 {
			return o.TLS, err
		}
	}

	if s.token == "" {
		return nil, cli.Usagef("%s would accept events without authentication: "+
			"use --secret-file, --tls-cert with a certificate of this host, or --http-token-file with --insecure", h.Address)
	}
	if !s.insecure {
		return nil, cli.Usagef("%s would receive the token and the events in plain text: "+
			"use --secret-file, --tls-cert with a certificate of this host, or --insecure on a private network", h.Address)
	}
	return nil, nil
}

// handler returns the HTTP API of "outbox serve", behind authorization and CSRF protection.
func (s *outboxServer) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{$}", s.post)
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		respondJSON(w, http.StatusOK, func(w io.Writer) { _ = cli.PrintJSON(w, stateOfOutbox(s.box)) })
	})

	// Protect against CSRF: any web page can make a browser send requests to this machine.
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, err := s.authorize(r)
		if status == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", "Bearer")
		}
		if err != nil {
			respondError(w, status, err)
			return
		}
		mux.ServeHTTP(w, r)
	}))
}

// authorize returns an error and its status, unless a request has the token, or a certificate whose
// role may post. If no token is set, plain HTTP is also allowed, unless it may be DNS rebinding.
func (s *outboxServer) authorize(r *http.Request) (status int, err error) {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	hasToken := s.token != "" && strings.EqualFold(scheme, "Bearer")

	switch {
	case hasToken && subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) == 1:
		return http.StatusOK, nil
	case s.token == "" && r.TLS == nil && httputil.TrustedHost(r, nil):
		return http.StatusOK, nil
	case hasToken || r.TLS == nil || len(r.TLS.VerifiedChains) == 0: // a wrong token wins over a certificate
		return http.StatusUnauthorized, errors.New("this needs a client certificate, or the token of --http-token-file; " +
			"without them, the URL has to name localhost or an IP address")
	}

	switch err := s.roles.check(r.TLS.VerifiedChains[0][0].Subject.CommonName); {
	case errors.Is(err, skiff.ErrDenied):
		return http.StatusForbidden, err
	case err != nil:
		return http.StatusServiceUnavailable, err
	}
	return http.StatusOK, nil
}

// post stores the request body as an event, and responds with the event's key.
func (s *outboxServer) post(w http.ResponseWriter, r *http.Request) {
	event, err := io.ReadAll(http.MaxBytesReader(w, r.Body, int64(s.maxEvent)))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		respondError(w, http.StatusRequestEntityTooLarge, fmt.Errorf("an event may have %d bytes", s.maxEvent))
		return
	}
	if err == nil && len(event) == 0 {
		err = errors.New("it is empty")
	}
	if err != nil {
		respondError(w, http.StatusBadRequest, fmt.Errorf("the body has to be the event: %w", err))
		return
	}

	// Ignore cancellation: a client may half-close the connection after its request, which cancels
	// the request's context.
	key, err := s.box.Put(context.WithoutCancel(r.Context()), event)
	if err != nil {
		respondError(w, http.StatusInsufficientStorage, err)
		return
	}
	respondJSON(w, http.StatusCreated, func(w io.Writer) {
		_, _ = w.Write(append(records.AppendJSON(nil, records.Record{Key: key, KeyOnly: true}), '\n'))
	})
}

// respondError sends err as a JSON response.
func respondError(w http.ResponseWriter, status int, err error) {
	respondJSON(w, status, func(w io.Writer) { _ = cli.PrintJSON(w, PostError{err.Error()}) })
}

// PostError is the response of "outbox serve" if an event is not stored.
type PostError struct {
	Error string `json:"error"`
}

// respondJSON sends a JSON response, and calls write for its body. Write errors can be ignored,
// since they mean that the client is gone.
func respondJSON(w http.ResponseWriter, status int, write func(io.Writer)) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	write(w)
}
