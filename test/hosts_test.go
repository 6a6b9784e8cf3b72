package test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/cluster"
	"github.com/skiffdb/skiff/test/netlab"
	"github.com/skiffdb/skiff/test/process"
)

// hosts is a network with a DNS server, in which nodes are configured only by their command lines.
type hosts struct {
	t      *testing.T
	lab    *netlab.Lab
	binary string
	secret string // the directory that pods mount as /secret

	mu    sync.Mutex
	names map[string][]string // IP addresses by name; a service name starts with "_", and maps to hosts with port 9490
}

func newHosts(t *testing.T) *hosts {
	t.Helper()
	if err := netlab.Missing(); err != nil {
		t.Skip(err)
	}

	lab, err := netlab.New()
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := lab.Close(); err != nil {
			t.Error(err)
		}
	})

	h := &hosts{t: t, lab: lab, secret: t.TempDir(), names: map[string][]string{}}
	if h.binary, err = process.Binary(); err != nil {
		t.Fatal(err)
	}

	shell(t, h.secret, `"$1" secret >cluster.secret`, h.binary)
	return h
}

func (h *hosts) secretFile() string { return filepath.Join(h.secret, "cluster.secret") }

// tls returns the options of a client.
func (h *hosts) tls() *skiff.TLS { return &skiff.TLS{SecretFile: h.secretFile()} }

func (h *hosts) name(name string, ips ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.names[name] = slices.Clone(ips) // the DNS server reads it concurrently
}

func (h *hosts) lookup(name string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.names[strings.TrimSuffix(name, ".")]
}

// service discovers the nodes behind a name, for clients in the test's own process.
func (h *hosts) service(name string) skiff.Discoverer {
	return discover.Func(func(context.Context) (all []string, err error) {
		for _, ip := range h.lookup(name) {
			all = append(all, ip+":9490")
		}
		return all, nil
	})
}

// serveDNS serves the hosts' DNS queries, and returns the path of a resolv.conf for them.
func (h *hosts) serveDNS() (resolver string) {
	h.t.Helper()
	ip := h.lab.Outside().IP().String()
	conn, err := net.ListenPacket("udp", net.JoinHostPort(ip, "53"))
	require.NoError(h.t, err)
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		answer := new(dns.Msg).SetReply(q)
		name, ips := q.Question[0].Name, h.lookup(q.Question[0].Name)
		if len(ips) == 0 {
			answer.Rcode = dns.RcodeNameError
		}
		for _, to := range ips {
			header := dns.RR_Header{Name: name, Rrtype: q.Question[0].Qtype, Class: dns.ClassINET}
			switch header.Rrtype {
			case dns.TypeA:
				answer.Answer = append(answer.Answer, &dns.A{Hdr: header, A: net.ParseIP(to)})
			case dns.TypeSRV:
				answer.Answer = append(answer.Answer, &dns.SRV{Hdr: header, Port: 9490, Target: dns.Fqdn(to)})
			}
		}
		_ = w.WriteMsg(answer) // the host retries
	})}
	ended := make(chan error)
	go func() { ended <- server.ActivateAndServe() }()
	h.t.Cleanup(func() {
		_ = conn.Close()
		<-ended
	})
	resolver = filepath.Join(h.t.TempDir(), "resolv.conf")
	require.NoError(h.t, os.WriteFile(resolver, []byte("nameserver "+ip+"\noptions timeout:1\n"), 0o644))
	return resolver
}

// withResolver makes a command use another resolv.conf, in a mount namespace of its own.
func withResolver(resolver string, command ...string) []string {
	const mount = `mount --bind "$0" /etc/resolv.conf && exec "$@"`
	return append([]string{"unshare", "--mount", "sh", "-c", mount, resolver}, command...)
}

// served is a node that runs on a host.
type served struct {
	t       *testing.T
	process *process.Process
	log     *os.File
	ready   chan struct{} // closed when the node is ready
}

// serve runs "skiff serve" on a host.
func (h *hosts) serve(host *netlab.Host, resolver string, args ...string) *served {
	h.t.Helper()
	return h.serveWith(host, resolver, nil, args...)
}

// serveWith is serve with further environment variables, each as NAME=value.
func (h *hosts) serveWith(host *netlab.Host, resolver string, env []string, args ...string) *served {
	h.t.Helper()
	log, err := os.CreateTemp(h.t.TempDir(), "log")
	require.NoError(h.t, err)
	s := &served{t: h.t, log: log, ready: make(chan struct{})}
	command := slices.Concat([]string{"env"}, env, []string{h.binary, "serve", "--events"}, args)
	if resolver != "" {
		command = withResolver(resolver, command...)
	}
	var once sync.Once
	s.process, err = process.Start(host.In(command...), func(line []byte) {
		var e cluster.Event
		if json.Unmarshal(line, &e) == nil && e.Event == skiff.KindReady {
			once.Do(func() { close(s.ready) })
		}
	}, log)
	require.NoError(h.t, err)
	h.t.Cleanup(s.stop)
	return s
}

func (s *served) awaitReady() {
	s.t.Helper()
	select {
	case <-s.ready:
		return
	case <-s.process.Done():
	case <-time.After(5 * time.Minute):
	}
	log, err := os.ReadFile(s.log.Name())
	s.t.Fatalf("not ready: %v, %v\n%s", s.process.Err(), err, log)
}

// stop stops the node gracefully, unless it has already exited.
func (s *served) stop() {
	s.t.Helper()
	select {
	case <-s.process.Done():
		return
	default:
	}
	if err := errors.Join(s.process.Signal(syscall.SIGTERM)); err != nil {
		s.t.Error(err)
	}
	<-s.process.Done()
	if log, err := os.ReadFile(s.log.Name()); s.process.Err() != nil || err != nil || bytes.Contains(log, []byte("DATA RACE")) {
		s.t.Errorf("%v, %v\n%s", s.process.Err(), err, log)
	}
}
