package web

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
)

// defaultTimeout is the default of Options.Timeout, and of Func's timeout.
const defaultTimeout = 10 * time.Second

// minDrain is the least time that Serve gives to the requests in flight: the default timeout, and a
// second for the response.
const minDrain = defaultTimeout + time.Second

// Service is a part of a program that needs a running node. It prepares what the handlers need, such
// as an index, and calls ready. It then runs its workers until ctx is done, and waits for them:
//
//	func(ctx context.Context, ready func()) error {
//		ready()
//		return mails.Work(ctx, queue.Options{}, send)
//	}
//
// A service that returns nil counts as ready, and [Serve] continues. Any other result shuts Serve
// down, so a service should retry after temporary errors. ready may be called more than once, and
// from any goroutine.
//
// The context is canceled when the shutdown begins, so requests can still be in flight. The node
// serves until all services have returned, unless it has failed; see [skiff.Node.Run].
type Service = func(ctx context.Context, ready func()) error

// Serve calls [skiff.Node.Run] for a node that has not been started, and serves HTTP on l, until
// ctx is done, or the node stops or needs a restart. The result is that of Run, or the error of
// the server or a service. After an error, exit with status 1, so that the supervisor restarts the
// program. After nil, exit with status 0. Serve handles no signals:
//
//	mux.Handle("POST /orders", web.Func(5*time.Second, createOrder))
//	server := &http.Server{Handler: web.Probes(node, mux), ReadTimeout: 10 * time.Second}
//
//	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	if err := web.Serve(ctx, node, server, l); err != nil {
//		log.Fatal(err)
//	}
//
// Serve owns server and l: it replaces server.BaseContext by a wrapper, shuts the server down, and
// closes l. If server has a TLSConfig, Serve serves HTTPS with its certificates, so l must not be a
// TLS listener then. Serve adds no routes; wrap the server's handler in [Probes].
//
// The server starts before the node, so that the probes answer during a long repair. Meanwhile the
// requests of [Func] and [Handler] wait for the node, within their timeouts. In other handlers, a
// call fails with [skiff.ErrNotRunning]. So it does before Serve: create handles and tables there,
// but read and write nothing.
//
// Each [Service] starts in its own goroutine once the node runs. Until all are ready, /readyz fails,
// and the requests of Func and Handler keep waiting. They get a 503 after their timeout, so
// the function of Func can use whatever a service has set before it called ready. Other handlers, such
// as that of the metrics, do not wait; wrap them in Func if they depend on a service.
//
// The server stops before the node. Serve closes the watches of Handler. Other requests get 11 s to
// finish, or server.WriteTimeout if that is longer. Serve then disconnects their clients. To close
// your own streams at once, and hijacked connections at all, use [http.Server.RegisterOnShutdown].
// The listener closes at once, without a failed readiness probe first. If a load balancer needs
// time to notice a shutdown, cancel ctx that much later.
//
// Serve waits for the services, but not for the program's other goroutines.
func Serve(ctx context.Context, node *skiff.Node, server *http.Server, l net.Listener, services ...Service) error {
	defer l.Close() //nolint:errcheck // the server has usually closed it

	serving, endServing := context.WithCancel(ctx)
	defer endServing()
	starting, endStarting := context.WithCancel(serving)
	defer endStarting()
	phases := &servePhases{starting: starting, serving: serving, readTimeout: server.ReadTimeout}
	phases.unready.Store(int64(len(services)))
	addPhases(server, phases)

	stopServer := sync.OnceFunc(func() {
		endServing()
		drain(context.WithoutCancel(ctx), server)
	})

	// Run takes a canceled context for a wish to stay down, so stopServer must not cancel this one.
	running, endRunning := context.WithCancel(ctx)
	defer endRunning()

	var serveErr error
	var accepting sync.WaitGroup
	accepting.Go(func() {
		serveErr = serveUntilClosed(server, l)
		if serving.Err() == nil { // the server has failed, or the program has closed it
			endRunning()
		}
	})

	err := node.Run(running, func(ctx context.Context) error {
		if len(services) == 0 {
			endStarting()
		}
		return runServices(ctx, services, stopServer, func() {
			if phases.unready.Add(-1) == 0 {
				endStarting()
			}
		})
	})
	stopServer() // if the node has not started

	accepting.Wait()
	return errors.Join(err, serveErr)
}

// runServices runs the services until ctx is done or one has failed. It then calls stopServer while
// they shut down, and returns their errors. It calls onReady once for each service that is ready.
func runServices(ctx context.Context, services []Service, stopServer, onReady func()) error {
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()

	failures := make([]error, len(services))
	var running sync.WaitGroup
	for i, service := range services {
		ready := sync.OnceFunc(onReady)
		running.Go(func() {
			switch err := service(ctx, ready); {
			case err == nil && ctx.Err() == nil:
				ready()
			case err == nil || isCancellation(ctx, err): // Run would take it for the whole result
			default:
				failures[i] = err
				shutDown()
			}
		})
	}

	<-ctx.Done()
	stopServer()
	running.Wait()
	return errors.Join(failures...)
}

// isCancellation reports whether err says that ctx is done.
func isCancellation(ctx context.Context, err error) bool {
	return ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx)))
}

// serveUntilClosed serves HTTP or HTTPS on l. It returns nil when the server is shut down or
// closed.
func serveUntilClosed(server *http.Server, l net.Listener) (err error) {
	if server.TLSConfig != nil {
		err = server.ServeTLS(l, "", "")
	} else {
		err = server.Serve(l)
	}

	switch {
	case errors.Is(err, http.ErrServerClosed):
		return nil
	case errors.As(err, new(*fs.PathError)) && server.TLSConfig != nil: // ServeTLS has opened the file ""
		return errors.New("web: the server has a TLSConfig without a certificate; " +
			"for plain HTTP, leave it nil, and do not call http2.ConfigureServer")
	}
	return err
}

// drain shuts a server down, and disconnects the clients whose requests take too long.
func drain(ctx context.Context, server *http.Server) {
	ctx, cancel := context.WithTimeout(ctx, max(minDrain, server.WriteTimeout))
	defer cancel()

	if err := server.Shutdown(ctx); err != nil {
		_ = server.Close() // can only fail for a listener, which Shutdown has closed
	}
}

// servePhases is in the context of each request of Serve. Each phase's context is done when the
// phase is over.
type servePhases struct {
	starting, serving context.Context
	readTimeout       time.Duration // of the server
	unready           atomic.Int64  // the number of services that are not ready
}

type servePhasesKey struct{}

// addPhases adds phases to the contexts of a server's requests.
func addPhases(server *http.Server, phases *servePhases) {
	ownBase := server.BaseContext
	server.BaseContext = func(l net.Listener) context.Context {
		base := context.Background()
		if ownBase != nil {
			base = ownBase(l)
		}
		return context.WithValue(base, servePhasesKey{}, phases)
	}
}

// errServicesStarting refuses a request that may need what a service has not prepared yet.
var errServicesStarting = fmt.Errorf("%w: the program's services are not ready", skiff.ErrNotApplied)

// checkServices returns errServicesStarting for a request of a Serve whose services are not all ready.
func checkServices(r *http.Request) error {
	if phases, ok := r.Context().Value(servePhasesKey{}).(*servePhases); ok && phases.unready.Load() > 0 {
		return errServicesStarting
	}
	return nil
}

// awaitStart holds a request of Serve while the node and the services start, for at most timeout.
func awaitStart(w http.ResponseWriter, r *http.Request, timeout time.Duration) {
	ctx := r.Context()
	phases, ok := ctx.Value(servePhasesKey{}).(*servePhases)
	if !ok || phases.starting.Err() != nil {
		return
	}

	// The wait must not use up the client's time for its body. A request without a body needs no
	// deadline, and over HTTP/1 one would cancel it. Not all writers support deadlines.
	if phases.readTimeout > 0 && r.ContentLength != 0 {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout).Add(phases.readTimeout))
	}

	select {
	case <-phases.starting.Done():
	case <-ctx.Done():
	case <-time.After(timeout):
	}
}

// untilShutdown returns a context for a request that is also canceled when Serve shuts down.
func untilShutdown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	phases, ok := ctx.Value(servePhasesKey{}).(*servePhases)
	if !ok {
		return ctx, cancel
	}

	stop := context.AfterFunc(phases.serving, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
