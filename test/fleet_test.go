package test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
)

// recipe returns the flags of the command in docs/scaling.md that contains text.
func recipe(t *testing.T, text string) []string {
	return strings.Fields(block(t, "docs/scaling.md", text))[1:]
}

// The manifest runs the page's command, and the kubelet can reach its probes.
func TestReplicasManifest(t *testing.T) {
	objects := bytes.Split([]byte(source(t, "deploy/kubernetes-replicas.yaml")), []byte("\n---\n"))
	var deployment appsv1.Deployment
	require.NoError(t, yaml.UnmarshalStrict(objects[len(objects)-1], &deployment))
	c := deployment.Spec.Template.Spec.Containers[0]
	if want := slices.Concat(recipe(t, "-nonvoter"), tlsFlags); !slices.Equal(c.Args, want) {
		t.Errorf("the arguments are %q, want %q", c.Args, want)
	}
	for _, port := range []string{c.ReadinessProbe.HTTPGet.Port.String(), c.LivenessProbe.HTTPGet.Port.String()} {
		if !slices.Contains(c.Args, "-http=:"+port) {
			t.Errorf("nothing listens on port %s of the pod's address", port)
		}
	}
	if c.ReadinessProbe.HTTPGet.Scheme != "HTTPS" || c.LivenessProbe.HTTPGet.Scheme != "HTTPS" {
		t.Error("a probe uses plain HTTP, want HTTPS")
	}
}

var tlsFlags = []string{"-secret-file=/secret/cluster.secret"}

// fleet runs examples/embed as the pods of the service "web", and sends requests to the ready ones.
type fleet struct {
	*pods    // the permanent voters, if any
	program  string
	flags    []string
	stateful bool
	volumes  string
	client   *http.Client
	token    string     // of the requests
	replicas []*replica // a StatefulSet's by ordinal, and a Deployment's by age

	endpoints sync.RWMutex // guards ready; requests hold it, as if the preStop hook waited for them
	ready     []*replica
	writes    atomic.Int64
}

type replica struct {
	*served
	ip string
}

func newFleet(t *testing.T, program string, flags []string) *fleet {
	f := &fleet{
		pods:    &pods{hosts: newHosts(t)},
		program: program,
		flags:   flags,
		volumes: t.TempDir(),
	}
	cas, err := secure.LoadSecrets(f.secretFile())
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cas[0].PEM())
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	f.client = &http.Client{Timeout: time.Minute, Transport: transport}
	f.resolver = f.serveDNS()
	return f
}

// create starts a pod on a new host.
func (f *fleet) create(ordinal int, flags ...string) *replica {
	host, err := f.lab.AddHost()
	require.NoError(f.t, err)
	log, err := os.CreateTemp(f.t.TempDir(), "log")
	require.NoError(f.t, err)
	r, name := &replica{served: &served{t: f.t, log: log}, ip: host.IP().String()}, fmt.Sprint("web-", ordinal)
	f.name(name+".web", r.ip)
	f.name("web", append(slices.Clone(f.lookup("web")), r.ip)...)
	expand := strings.NewReplacer("$(POD_IP)", r.ip, "$(POD)", name, "$(ZONE)", fmt.Sprint("zone", ordinal%3),
		"=/data", "="+filepath.Join(f.volumes, name), "=/secret", "="+f.secret)
	command := []string{f.program}
	for _, flag := range slices.Concat(f.flags, tlsFlags, flags) {
		command = append(command, expand.Replace(flag))
	}
	r.process, err = process.Start(host.In(withResolver(f.resolver, command...)...), func([]byte) {}, log)
	require.NoError(f.t, err)
	f.t.Cleanup(r.stop)
	return r
}

func (f *fleet) request(r *replica, method, path string) error {
	request, err := http.NewRequest(method, "https://"+r.ip+":8080"+path, strings.NewReader(`{"name": "Ada"}`))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+f.token)
	response, err := f.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode >= 300 {
		return fmt.Errorf("%s %s at %s: %s: %s (%w)", method, path, r.ip, response.Status, body, err)
	}
	return nil
}

// issueToken makes all later requests carry a token for the accounts.
func (f *fleet) issueToken() {
	host, err := f.lab.AddHost()
	require.NoError(f.t, err)
	access := func(args ...string) string {
		command := slices.Concat([]string{f.binary, "access"}, args,
			[]string{"--node", f.ready[0].ip + ":9490", "--secret-file", f.secretFile()})
		return shell(f.t, f.secret, `"$@"`, host.In(withResolver(f.resolver, command...)...)...)
	}

	access("grant", "app", "--read", "accounts/", "--write", "accounts/")
	f.token = strings.TrimSpace(access("token", "app"))
}

// publish waits until pods are ready, and adds them to the service's endpoints.
func (f *fleet) publish(pods []*replica) {
	for _, r := range pods {
		clustertest.Until(f.t, r.ip+" is ready", func() bool {
			time.Sleep(100 * time.Millisecond) // the probe's period
			return f.request(r, "GET", "/readyz") == nil
		})
	}
	f.endpoints.Lock()
	defer f.endpoints.Unlock()
	f.ready = append(f.ready, pods...)
}

// terminate removes pods from the endpoints, and stops them at the same moment.
func (f *fleet) terminate(pods []*replica) {
	f.endpoints.Lock()
	f.ready = slices.DeleteFunc(f.ready, func(r *replica) bool { return slices.Contains(pods, r) })
	f.endpoints.Unlock()
	for _, r := range pods {
		require.NoError(f.t, r.process.Signal(syscall.SIGTERM))
	}
	for _, r := range pods {
		<-r.process.Done()
		if log, _ := os.ReadFile(r.log.Name()); r.process.Err() != nil || bytes.Contains(log, []byte("without leaving")) {
			f.t.Errorf("%s did not leave: %v\n%s", r.ip, r.process.Err(), log)
		}
		f.name("web", slices.DeleteFunc(slices.Clone(f.lookup("web")), func(ip string) bool { return ip == r.ip })...)
	}
}

// scale deletes a StatefulSet's highest ordinals, and a Deployment's oldest pods, which vote.
func (f *fleet) scale(n int) {
	switch had := len(f.replicas); {
	case n > had:
		for i := had; i < n; i++ {
			f.replicas = append(f.replicas, f.create(i))
		}
		f.publish(f.replicas[had:])
	case f.stateful:
		f.terminate(f.replicas[n:])
		f.replicas = f.replicas[:n]
	default:
		f.terminate(f.replicas[:had-n])
		f.replicas = f.replicas[had-n:]
	}
}

// roll replaces all pods, a quarter at a time.
func (f *fleet) roll() {
	quarter := len(f.replicas) / 4
	for first := 0; first < len(f.replicas); first += quarter {
		batch := f.replicas[first : first+quarter]
		f.terminate(batch)
		for i := range batch {
			batch[i] = f.create(first + i)
		}
		f.publish(batch)
	}
}

// load writes at one ready pod and reads at another, until stop is called.
func (f *fleet) load() (stop func()) {
	var callers sync.WaitGroup
	var stopped atomic.Bool
	for range 4 {
		callers.Go(func() {
			for !stopped.Load() && !f.t.Failed() {
				path := fmt.Sprint("/accounts/", f.writes.Add(1))
				f.endpoints.RLock()
				for _, method := range []string{"PUT", "GET"} {
					if err := f.request(f.ready[rand.IntN(len(f.ready))], method, path); err != nil {
						f.t.Error(err)
					}
				}
				f.endpoints.RUnlock()
			}
		})
	}
	return func() { stopped.Store(true); callers.Wait() }
}

// Each recipe of docs/scaling.md is rolled and scaled under load. No request to a ready pod fails.
func TestFleetRollsAndScales(t *testing.T) {
	testmode.OnlyDeep(t)
	program := filepath.Join(t.TempDir(), "embed")
	require.NoError(t, process.Build("..", "./examples/embed", program))
	for name, bootstrap := range map[string]func(t *testing.T) *fleet{
		"read replicas": func(t *testing.T) *fleet {
			f := newFleet(t, program, recipe(t, "-nonvoter"))
			_, _, set := template(t)
			f.args = set.Spec.Template.Spec.Containers[0].Args[1:]
			for i := range 3 {
				f.start(i)
			}
			f.running[0].awaitReady()
			_, command, _ := strings.Cut(block(t, "docs/scaling.md", "kubectl exec"), "-- skiff ")
			if out, err := f.exec(0, strings.Fields(command)...); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			return f
		},
		"a StatefulSet": func(t *testing.T) *fleet {
			f := newFleet(t, program, recipe(t, "-peers"))
			f.stateful = true
			return f
		},
		"a Deployment alone": func(t *testing.T) *fleet {
			f := newFleet(t, program, recipe(t, "-in-memory -leave-on-stop -voters"))
			job := f.create(0, "-expect=1")
			f.scale(3)
			f.terminate([]*replica{job})
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := bootstrap(t)
			f.scale(12)
			f.issueToken()
			stop := f.load()
			defer stop()
			f.roll()
			f.scale(4)
			f.scale(12)
			f.roll()
			stop()
			for _, n := range []int64{1, f.writes.Load()} {
				require.NoError(t, f.request(f.ready[0], "GET", fmt.Sprint("/accounts/", n)))
			}
			t.Logf("%d writes", f.writes.Load())
		})
	}
}
