package ws

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/examples/browser/internal/democert"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testContext keeps a broken test from hanging.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

var anyPort = multiaddr.StringCast("/ip4/127.0.0.1/tcp/0")

func listen(t *testing.T) net.Listener {
	listener, err := Transport{}.Listen(t.Context(), anyPort)
	check(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener
}

func serve(t *testing.T, h http.Handler) (url string) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// fakeNode answers the first byte of each connection with its name, and closes the connection.
func fakeNode(t *testing.T, name string) (address string) {
	listener := listen(t)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			conn.Read(make([]byte, 1))
			io.WriteString(conn, name)
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

// exchange sends one message through a gateway, and returns the first reply.
func exchange(t *testing.T, url string, o *websocket.DialOptions, message []byte) (string, error) {
	ctx := testContext(t)
	socket, _, err := websocket.Dial(ctx, url, o)
	check(t, err)
	defer socket.CloseNow()
	check(t, socket.Write(ctx, websocket.MessageBinary, message))
	_, reply, err := socket.Read(ctx)
	return string(reply), err
}

func TestGatewayChecksOrigin(t *testing.T) {
	const app = "https://app.example"
	pages := []string{app}
	for name, c := range map[string]struct {
		origins      []string
		origin, host string
		allowed      bool
	}{
		"listed":               {origins: pages, origin: app, allowed: true},
		"other site":           {origins: pages, origin: "https://other.example"},
		"other scheme":         {origins: pages, origin: "http://app.example"},
		"other port":           {origins: pages, origin: app + ":8443"},
		"sandboxed page":       {origins: pages, origin: "null"},
		"DNS rebinding":        {origins: pages, origin: "http://other.example", host: "other.example"},
		"no header":            {origins: pages},
		"no header, no list":   {},
		"no header, NoOrigin":  {origins: []string{NoOrigin}, allowed: true},
		"a page, but NoOrigin": {origins: []string{NoOrigin}, origin: app},
	} {
		t.Run(name, func(t *testing.T) {
			url := serve(t, Gateway{Node: fakeNode(t, "own"), Origins: c.origins})
			options := &websocket.DialOptions{Host: c.host}
			if c.origin != "" {
				options.HTTPHeader = http.Header{"Origin": {c.origin}}
			}

			socket, response, err := websocket.Dial(testContext(t), url, options)
			if err == nil {
				defer socket.CloseNow()
			}

			want := http.StatusForbidden
			if c.allowed {
				want = http.StatusSwitchingProtocols
			}
			if response == nil || response.StatusCode != want {
				t.Errorf("got the error %v, want status %d", err, want)
			}
		})
	}
}

func TestGatewayRefusesPlaintext(t *testing.T) {
	url := serve(t, Gateway{Node: fakeNode(t, "own"), Origins: []string{NoOrigin}})
	reply, err := exchange(t, url, nil, []byte("skiff"))
	if websocket.CloseStatus(err) != websocket.StatusPolicyViolation {
		t.Errorf("got %q, %v; want a policy violation", reply, err)
	}
}

func TestGatewayForwardsOnlyToItsNode(t *testing.T) {
	url := serve(t, Gateway{Node: fakeNode(t, "own"), Origins: []string{NoOrigin}})
	other := fakeNode(t, "other")
	reply, err := exchange(t, url+"/"+other+"?node="+other, &websocket.DialOptions{Host: other}, []byte{tlsHandshake})
	if reply != "own" {
		t.Errorf("got %q, %v; want the reply of the gateway's own node", reply, err)
	}
}

func TestConnectionSurvivesDeadline(t *testing.T) {
	url := serve(t, Gateway{Node: fakeNode(t, "own"), Origins: []string{NoOrigin}})
	transport := Transport{URL: func(string) string { return url }}
	ctx, cancel := context.WithCancel(t.Context())
	conn, err := transport.Dial(ctx, anyPort)
	cancel() // must not affect the connection either
	check(t, err)
	defer conn.Close()

	check(t, conn.SetDeadline(time.Now().Add(time.Millisecond)))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}

	check(t, conn.SetDeadline(time.Time{}))
	_, err = conn.Write([]byte{tlsHandshake})
	check(t, err)
	if reply, err := io.ReadAll(conn); string(reply) != "own" || err != nil {
		t.Errorf("got %q, %v; want the node's reply", reply, err)
	}
}

// Without a timeout, this test and the next one deadlock.
func TestSilentVisitorIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stream, _ := net.Pipe()
		if startsWithTLS(stream) {
			t.Error("silence counts as TLS")
		}
	})
}

func TestVisitorThatDoesNotReadIsDropped(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		stream, _ := net.Pipe()
		toNode, node := net.Pipe()
		go io.WriteString(node, "a reply")
		relay(stream, toNode)
	})
}

// boundTransport gives a node a listener that is already open, so that nothing can take its port.
type boundTransport struct {
	Transport
	listener net.Listener
}

func (b boundTransport) Listen(context.Context, multiaddr.Multiaddr) (net.Listener, error) {
	return b.listener, nil
}

type cluster struct {
	addresses []string
	nodes     []*skiff.Node
	transport Transport
}

// startCluster starts nodes whose gateways share one HTTP port. Each node listens on another port
// than that of its address, so only its gateway leads to it.
func startCluster(t *testing.T, size int, tls *skiff.TLS) cluster {
	mux := http.NewServeMux()
	url := serve(t, mux)
	c := cluster{transport: Transport{URL: func(node string) string { return url + "/" + node }}}
	for range size {
		c.addresses = append(c.addresses, listen(t).Addr().String())
	}

	var starts sync.WaitGroup
	for _, address := range c.addresses {
		listener := listen(t)
		mux.Handle("/"+address, Gateway{Node: listener.Addr().String(), Origins: []string{NoOrigin}})
		transport := boundTransport{Transport: c.transport, listener: listener}
		node, err := skiff.New(address, skiff.Options{
			InMemory:  true,
			Peers:     c.addresses,
			TLS:       tls,
			Transport: transport,
		})
		check(t, err)
		t.Cleanup(func() { node.Stop(context.Background()) })
		c.nodes = append(c.nodes, node)
		starts.Go(func() { node.Start(t.Context()) }) // WaitReady reports a failure
	}
	starts.Wait()

	for _, node := range c.nodes {
		check(t, node.WaitReady(testContext(t)))
	}
	return c
}

func TestClusterOfThree(t *testing.T) {
	ctx := testContext(t)
	tls, err := democert.Create(t.TempDir())
	check(t, err)
	c := startCluster(t, 3, tls)
	client, err := skiff.Dial(ctx, c.addresses, skiff.DialOptions{Transport: c.transport, TLS: tls})
	check(t, err)
	defer client.Close()
	db := client.WithContext(ctx)

	value := bytes.Repeat([]byte("0123456789"), 20_000) // takes many WebSocket messages
	check(t, db.Put([]byte("before"), value, nil))

	leader := slices.IndexFunc(c.nodes, func(n *skiff.Node) bool { return n.State() == skiff.StateLeader })
	stopped := max(leader, 0) // during an election, any node will do
	check(t, c.nodes[stopped].Stop(ctx))
	check(t, db.Put([]byte("after"), value, nil))

	readers := []*skiff.DB{db}
	for _, node := range slices.Delete(c.nodes, stopped, stopped+1) {
		readers = append(readers, node.DB().WithContext(ctx))
	}
	for i, reader := range readers {
		for _, key := range []string{"before", "after"} {
			if got, err := reader.Get([]byte(key), nil); !bytes.Equal(got, value) {
				t.Errorf("reader %d, key %s: got %d bytes, %v; want the value that was put", i, key, len(got), err)
			}
		}
	}
}

// The gateway checks one byte, and relies on the node for the rest.
func TestNodeWithoutTLSIsNotExposed(t *testing.T) {
	c := startCluster(t, 1, nil)
	tls, err := democert.Create(t.TempDir())
	check(t, err)

	_, err = skiff.Dial(testContext(t), c.addresses, skiff.DialOptions{Transport: c.transport, TLS: tls})
	if !errors.Is(err, skiff.ErrPeerRefused) {
		t.Errorf("with TLS: got %v, want the node's refusal", err)
	}

	_, err = skiff.Dial(testContext(t), c.addresses, skiff.DialOptions{
		Transport:      c.transport,
		RequestTimeout: 200 * time.Millisecond,
	})
	if err == nil {
		t.Error("a client without TLS has connected")
	}
}
