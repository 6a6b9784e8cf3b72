package test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/netlab"
)

// composeService is a service of deploy/compose.yaml.
type composeService struct {
	Entrypoint, Command string
	Environment         map[string]string
	Healthcheck         struct{ Test []string }
	Volumes, Ports      []string
}

func composeServices(t *testing.T) map[string]composeService {
	t.Helper()
	var file struct{ Services map[string]composeService }
	require.NoError(t, yaml.Unmarshal([]byte(source(t, "deploy/compose.yaml")), &file))
	if len(file.Services) != 3 {
		t.Fatalf("the file has %d services, want 3", len(file.Services))
	}
	return file.Services
}

// A trial publishes no port to other machines. Docker gives a new volume the owner of its mount
// point in the image, and the image's user owns only its WORKDIRs.
func TestComposeFile(t *testing.T) {
	for name, s := range composeServices(t) {
		for _, port := range s.Ports {
			if !strings.HasPrefix(port, "127.0.0.1:") {
				t.Errorf("%s publishes %s, want it only on loopback", name, port)
			}
		}
		if want := []string{name + ":/data"}; !slices.Equal(s.Volumes, want) {
			t.Errorf("%s has the volumes %q, want %q", name, s.Volumes, want)
		}
	}

	_, afterUser, _ := strings.Cut(source(t, "Dockerfile"), "\nUSER ")
	if !strings.Contains(afterUser, "\nWORKDIR /data\n") {
		t.Error("the image's user does not own /data")
	}
}

// container simulates the container of a service: a process on a host with the service's name.
type container struct {
	*hosts
	composeService
	service  string
	host     *netlab.Host
	resolver string
	volume   string
	node     *served // nil while it is down
}

func (c *container) env() (env []string) {
	for name, value := range c.Environment {
		env = append(env, name+"="+strings.Replace(value, "/run/secrets/cluster", c.secretFile(), 1))
	}
	return env
}

func (c *container) start() {
	c.t.Helper()
	args, isServe := strings.CutPrefix(c.Entrypoint+" "+c.Command, "skiff serve ")
	if !isServe {
		c.t.Fatalf("%s runs %q, want skiff serve", c.service, args)
	}

	c.name(c.service, c.host.IP().String())
	args = strings.ReplaceAll(args, " /data", " "+c.volume)
	c.node = c.serveWith(c.host, c.resolver, c.env(), strings.Fields(args)...)
}

// kill also removes the service's name, as Docker's DNS server does.
func (c *container) kill() {
	c.t.Helper()
	require.NoError(c.t, c.node.process.Signal(syscall.SIGKILL))
	<-c.node.process.Done()
	c.node = nil
	c.name(c.service)
}

// exec returns a command in the container. Its first word must be "skiff".
func (c *container) exec(words ...string) *exec.Cmd {
	c.t.Helper()
	if words[0] != "skiff" {
		c.t.Fatalf("the image has no %s", words[0])
	}

	command := slices.Concat([]string{"env"}, c.env(), []string{c.binary}, words[1:])
	command = c.host.In(withResolver(c.resolver, command...)...)
	return exec.Command(command[0], command[1:]...)
}

func (c *container) isHealthy() bool {
	return c.exec(c.Healthcheck.Test[1:]...).Run() == nil // the first word is CMD
}

// curl runs a command line of curl in the directory of the secret, and returns its output. It leads
// the published ports to the container.
func (c *container) curl(line string) string {
	c.t.Helper()
	flags := "curl --silent --show-error --fail --noproxy '*'"
	for _, port := range c.Ports {
		parts := strings.Split(port, ":") // host, published port, container's port
		flags += fmt.Sprintf(" --connect-to localhost:%s:%s:%s", parts[1], c.host.IP(), parts[2])
	}
	return shell(c.t, c.secret, strings.Replace(line, "curl", flags, 1))
}

// The steps of docs/deployment.md work with the commands and health checks of deploy/compose.yaml.
func TestComposeTrial(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	h := newHosts(t)
	resolver := h.serveDNS()
	containers := map[string]*container{}
	for name, s := range composeServices(t) {
		host, err := h.lab.AddHost()
		require.NoError(t, err)
		containers[name] = &container{
			hosts:          h,
			composeService: s,
			service:        name,
			host:           host,
			resolver:       resolver,
			volume:         t.TempDir(),
		}
	}
	published := containers["n1"]

	var read, lastCurl string
	for line := range strings.Lines(block(t, "docs/deployment.md", "docker compose up")) {
		words := strings.Fields(line)
		last := words[len(words)-1]

		switch {
		case words[0] == "skiff":
			shell(t, h.secret, `"$1"`+strings.TrimPrefix(line, "skiff"), h.binary)
		case line == `export COMPOSE_FILE=deploy/compose.yaml CLUSTER_SECRET="$(cat cluster.secret)"`+"\n":
		case strings.HasPrefix(line, "docker compose up --wait"):
			for _, c := range containers {
				if c.node == nil {
					c.start()
				}
			}
			for name, c := range containers {
				clustertest.Until(t, name+" is healthy", c.isHealthy)
			}
		case strings.HasPrefix(line, "docker compose exec "):
			want(t, containers[words[3]].exec(words[4:]...), "")
		case strings.HasPrefix(line, "docker compose kill "):
			want(t, containers[last].exec("skiff", "leader"), last)
			containers[last].kill()
		case words[0] == "curl":
			read, lastCurl = published.curl(line), line
		default:
			t.Fatalf("this test does not know %q", line)
		}
	}

	if read != "hello" {
		t.Errorf("the read has returned %q, want hello", read)
	}
	if page := published.curl(strings.Replace(lastCurl, "8080/kv/greeting", "9489/", 1)); !strings.Contains(page, "<html") {
		t.Errorf("got %q, want the web UI", page)
	}

	containers["n2"].kill()
	containers["n3"].kill()
	published.Environment["SKIFF_TIMEOUT"] = "1s"
	if published.isHealthy() {
		t.Error("a node without a quorum passes its health check")
	}
}
