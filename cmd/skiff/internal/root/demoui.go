package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/console"
	shellsyntax "github.com/skiffdb/skiff/internal/base/shell"
)

// demoPlayground implements console.Playground, through which the web UI controls the demo.
type demoPlayground struct {
	*demoNetwork
	cluster *DemoCluster
}

func (p demoPlayground) Nodes() (nodes []*skiff.Node) {
	for _, n := range p.cluster.nodes {
		nodes = append(nodes, n.Node())
	}
	return nodes
}

func (p demoPlayground) Stop(i int) error { return p.cluster.nodes[i].kill() }

func (p demoPlayground) Start(ctx context.Context, i int) error {
	return p.cluster.start(ctx, p.cluster.nodes[i], false /* nonvoter */)
}

// ServeDemo serves the web UI of a demo until the caller calls stop. It listens on loopback, unless
// SKIFF_DEMO_HTTP sets another host:port, which is necessary in a container.
func ServeDemo(e *cli.Env, c *DemoCluster) (url string, stop func() error, err error) {
	l, err := net.Listen("tcp", cmp.Or(e.Getenv("SKIFF_DEMO_HTTP"), "127.0.0.1:0"))
	if err != nil {
		return "", nil, fmt.Errorf("serve the web UI (SKIFF_DEMO_HTTP sets its host:port): %w", err)
	}
	address := l.Addr().String()
	if host, port, _ := net.SplitHostPort(address); net.ParseIP(host).IsUnspecified() {
		address = "127.0.0.1:" + port // browsers refuse a wildcard address
	}
	server := &http.Server{
		Handler:           console.Play(demoPlayground{demoNetwork: c.network, cluster: c}),
		ReadHeaderTimeout: 5 * time.Second,
		ErrorLog:          log.New(e.Stderr, "http: ", log.LstdFlags),
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	return "http://" + address, func() error {
		err := server.Close()
		if serveErr := <-served; !errors.Is(serveErr, http.ErrServerClosed) {
			err = errors.Join(err, serveErr)
		}
		return err
	}, nil
}

// welcome prints the demo's introduction, starting with the URL of the web UI.
func (s *shell) welcome(url string) {
	fmt.Fprintf(s.outer.Stdout, `Look at it in a browser: %s

A three-node cluster runs in this process. In the web UI you can stop and start nodes, partition
the network, and watch a write replicate. The commands of skiff work here, too:

  put greeting hello      any node accepts writes
  on 3 get greeting       any node serves linearizable reads
  kill leader             the other two elect a new leader, and no data is lost
  restart                 the killed node restarts and catches up
  partition 3             node 3 loses its quorum, and the other two continue
  heal                    node 3 reconnects and catches up
  weaken leader           the leader hands over, and stays a follower for a while
  leave 3                 node 3 leaves the cluster; 'join 3' adds it again

'help' lists the commands, TAB completes, 'quit' or Ctrl-D exits.
Other programs can use this cluster: export SKIFF_NODES=%s

`, url, shellsyntax.Quote(strings.Join(s.cluster.addresses(), ",")))
}
