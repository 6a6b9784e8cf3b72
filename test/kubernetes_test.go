package test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/netlab"
)

// template reads deploy/kubernetes.yaml. Unknown fields are an error.
func template(t *testing.T) (corev1.Service, policyv1.PodDisruptionBudget, appsv1.StatefulSet) {
	t.Helper()
	file, err := os.ReadFile("../deploy/kubernetes.yaml")
	require.NoError(t, err)
	var service corev1.Service
	var budget policyv1.PodDisruptionBudget
	var set appsv1.StatefulSet
	objects := bytes.Split(file, []byte("\n---\n"))
	if len(objects) != 3 {
		t.Fatalf("the template has %d objects, want 3: a service, a budget and a set", len(objects))
	}
	for i, object := range []any{&service, &budget, &set} {
		require.NoError(t, yaml.UnmarshalStrict(objects[i], object))
	}
	return service, budget, set
}

// The objects in the manifest are consistent with each other.
func TestKubernetesTemplate(t *testing.T) {
	service, budget, set := template(t)
	pod := set.Spec.Template

	volumes := map[string]bool{}
	for _, v := range pod.Spec.Volumes {
		volumes[v.Name] = true
	}
	for _, claim := range set.Spec.VolumeClaimTemplates {
		volumes[claim.Name] = true
	}
	for _, m := range pod.Spec.Containers[0].VolumeMounts {
		if !volumes[m.Name] {
			t.Errorf("no volume %s", m.Name)
		}
	}

	for name, selector := range map[string]map[string]string{
		"service": service.Spec.Selector,
		"budget":  budget.Spec.Selector.MatchLabels,
		"set":     set.Spec.Selector.MatchLabels,
	} {
		if len(selector) == 0 || pod.Labels["app"] != selector["app"] {
			t.Errorf("the %s selects %v, and pods are %v", name, selector, pod.Labels)
		}
	}

	// Pods must find each other before they are ready.
	if service.Name != set.Spec.ServiceName {
		t.Errorf("the set's serviceName is %q, want %q", set.Spec.ServiceName, service.Name)
	}
	if service.Spec.ClusterIP != corev1.ClusterIPNone {
		t.Errorf("clusterIP is %q, want %q", service.Spec.ClusterIP, corev1.ClusterIPNone)
	}
	if !service.Spec.PublishNotReadyAddresses {
		t.Error("publishNotReadyAddresses is false, want true")
	}
	if set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement {
		t.Errorf("podManagementPolicy is %q, want %q", set.Spec.PodManagementPolicy, appsv1.ParallelPodManagement)
	}
}

// The scheduler spreads the pods and reserves their resources, and Kubernetes restarts none by itself.
func TestKubernetesScheduling(t *testing.T) {
	_, _, set := template(t)
	pod := set.Spec.Template
	if set.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType {
		t.Error("a RollingUpdate of Parallel pods can lose the quorum")
	}

	if !slices.ContainsFunc(
		pod.Spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution,
		func(w corev1.WeightedPodAffinityTerm) bool {
			return w.PodAffinityTerm.TopologyKey == corev1.LabelHostname &&
				maps.Equal(w.PodAffinityTerm.LabelSelector.MatchLabels, pod.Labels)
		}) {
		t.Error("the pods do not avoid each other's machines")
	}

	r := pod.Spec.Containers[0].Resources
	if r.Requests.Cpu().IsZero() || r.Requests.Memory().IsZero() {
		t.Errorf("the requests are %v, want CPU and memory", r.Requests)
	}
	if r.Limits.Memory().IsZero() || !r.Limits.Cpu().IsZero() {
		t.Errorf("the limits are %v, want memory and no CPU", r.Limits)
	}
	if env, want := (&pods{hosts: &hosts{t: t}, dirs: []string{""}}).env(0),
		fmt.Sprint("GOMEMLIMIT=", r.Limits.Memory().Value()); !slices.Contains(env, want) {
		t.Errorf("%q lacks %s", env, want)
	}
}

// A bare name would pull Docker Hub's library/skiff, and a missing tag would pull the latest
// version.
func TestImageNames(t *testing.T) {
	image := regexp.MustCompile(`(?m)^ +image: (\S+)|(registry\.example/\S+)`)
	for _, name := range []string{
		"deploy/kubernetes.yaml", "deploy/kubernetes-backup.yaml", "deploy/kubernetes-restore.yaml",
		"deploy/kubernetes-volume.yaml", "deploy/compose.yaml", "docs/deployment.md", "docs/kubernetes.md",
	} {
		found := image.FindAllStringSubmatch(source(t, name), -1)
		if len(found) == 0 {
			t.Errorf("%s names no image", name)
		}
		for _, m := range found {
			if got := m[1] + m[2]; got != "registry.example/skiff:"+skiff.Version && !strings.HasPrefix(got, "rclone/rclone:1.") {
				t.Errorf("%s has the image %s, and this is version %s", name, got, skiff.Version)
			}
		}
	}
}

// pods simulates the pods that Kubernetes creates from the template.
type pods struct {
	*hosts
	args     []string
	resolver string
	admin    *netlab.Host         // for commands
	machines map[int]*netlab.Host // by number
	ips      []string             // by number
	running  []*served
	dirs     []string
}

// start starts a pod on a new host, so the pod gets a new IP address.
func (p *pods) start(i int) {
	p.t.Helper()
	p.place(i)
	p.publish(i)
	p.running[i] = p.serveOn(p.machines[i], i)
}

// place assigns a new host to a pod, and creates its volume if necessary.
func (p *pods) place(i int) {
	p.t.Helper()
	host, err := p.lab.AddHost()
	require.NoError(p.t, err)
	for len(p.ips) <= i {
		p.ips, p.running, p.dirs = append(p.ips, ""), append(p.running, nil), append(p.dirs, p.t.TempDir())
	}
	if p.machines == nil {
		p.machines = map[int]*netlab.Host{}
	}
	p.machines[i] = host
	p.ips[i] = host.IP().String()
}

// publish updates the DNS records of a pod and of the service.
func (p *pods) publish(i int) {
	p.name(fmt.Sprintf("skiff-%d.skiff", i), p.ips[i])
	p.name("skiff", slices.DeleteFunc(slices.Clone(p.ips), func(ip string) bool { return ip == "" })...)
}

func (p *pods) serveOn(host *netlab.Host, i int) *served {
	return p.serveWith(host, p.resolver, p.env(i), p.expand(i, p.args)...)
}

// expand fills in the name and the volumes of a pod, in arguments or in environment variables.
func (p *pods) expand(i int, texts []string) (expanded []string) {
	replace := strings.NewReplacer("$(POD)", fmt.Sprintf("skiff-%d", i), "=/data", "="+p.dirs[i], "=/secret", "="+p.secret)
	for _, text := range texts {
		expanded = append(expanded, replace.Replace(text))
	}
	return expanded
}

// env returns the environment that the kubelet gives the processes of a pod.
func (p *pods) env(i int) (env []string) {
	_, _, set := template(p.t)
	c := set.Spec.Template.Spec.Containers[0]
	for _, v := range c.Env {
		switch from := v.ValueFrom; {
		case from == nil:
		case from.FieldRef != nil && from.FieldRef.FieldPath == "metadata.name":
			v.Value = "$(POD)"
		case from.ResourceFieldRef != nil && from.ResourceFieldRef.Resource == "limits.memory":
			v.Value = fmt.Sprint(c.Resources.Limits.Memory().Value())
		default:
			p.t.Fatalf("this test does not know %v", from)
		}
		env = append(env, v.Name+"="+v.Value)
	}
	return p.expand(i, env)
}

// exec runs "skiff" in a pod, as "kubectl exec" does.
func (p *pods) exec(i int, args ...string) (string, error) {
	command := p.machines[i].In(withResolver(p.resolver, slices.Concat([]string{"env"}, p.env(i), []string{p.binary}, args)...)...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	return string(out), err
}

// get requests a path from a pod over HTTPS.
func (p *pods) get(i int, config *tls.Config, port, path string) (status int, body string, err error) {
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: time.Minute}
	defer client.CloseIdleConnections()
	response, err := client.Get("https://" + net.JoinHostPort(p.ips[i], port) + path)
	if err != nil {
		return 0, "", err
	}
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), errors.Join(err, response.Body.Close())
}

// passes reports whether a pod passes a probe. The kubelet has no certificate, and verifies none.
func (p *pods) passes(i int, probe *corev1.Probe) bool {
	status, _, _ := p.get(i, &tls.Config{InsecureSkipVerify: true}, probe.HTTPGet.Port.String(), probe.HTTPGet.Path)
	return status == http.StatusOK && probe.HTTPGet.Scheme == corev1.URISchemeHTTPS
}

// scrape returns the metrics of a pod, requested with the settings in deploy/prometheus.yaml.
func (p *pods) scrape(i int) string {
	t := p.t
	var config struct {
		Jobs []struct {
			Scheme string
			DNS    []struct{ Names []string } `json:"dns_sd_configs"`
			TLS    map[string]string          `json:"tls_config"`
		} `json:"scrape_configs"`
	}
	require.NoError(t, yaml.Unmarshal([]byte(source(t, "deploy/prometheus.yaml")), &config))
	job := config.Jobs[0]

	service, _, _ := template(t)
	port := slices.IndexFunc(service.Spec.Ports, func(port corev1.ServicePort) bool {
		return strings.HasPrefix(job.DNS[0].Names[0], "_"+port.Name+"._tcp."+service.Name+".")
	})
	if port < 0 || job.Scheme != "https" {
		t.Fatalf("the service has no port for %+v", job)
	}

	certs := t.TempDir()
	file := func(name string) string { return filepath.Join(certs, filepath.Base(name)) }
	want(t, exec.Command(p.binary, "cert", "client", "prometheus", "--dir", certs, "--secret-file", p.secretFile()), "")
	pair, pairErr := tls.LoadX509KeyPair(file(job.TLS["cert_file"]), file(job.TLS["key_file"]))
	ca, caErr := os.ReadFile(file(job.TLS["ca_file"]))
	security := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool(), ServerName: job.TLS["server_name"]}
	security.RootCAs.AppendCertsFromPEM(ca)

	_, metrics, err := p.get(i, security, fmt.Sprint(service.Spec.Ports[port].Port), "/metrics")
	require.NoError(t, errors.Join(pairErr, caErr, err))
	return metrics
}

// upgrade runs deploy/kubernetes-upgrade.sh after a change of the template, and returns the pods
// that the script deleted. down is a stopped pod, or -1. That pod is restarted once the script has
// waited twice. Until then, its Ready condition is stale.
func (p *pods) upgrade(down int) (deleted []int) {
	t, sleeps := p.t, 0
	_, _, set := template(t)
	probe := set.Spec.Template.Spec.Containers[0].ReadinessProbe
	deadline := time.Now().Add(10 * time.Minute)
	k := kubernetes{replicas: len(p.running), exec: p.exec}

	k.pods = func() (all []podStatus) {
		for i := range p.running {
			all = append(all, podStatus{outdated: !slices.Contains(deleted, i), ready: i == down || p.passes(i, probe)})
		}
		return all
	}

	k.delete = func(i int) {
		if down >= 0 {
			t.Fatalf("the script deletes pod %d while pod %d is down", i, down)
		}
		deleted = append(deleted, i)
		p.running[i].stop()
		p.start(i)
	}

	k.sleep = func() bool {
		if sleeps++; sleeps == 2 && down >= 0 {
			p.start(down)
			down = -1
		}
		for _, pod := range p.running {
			if down < 0 {
				pod.awaitReady()
			}
		}
		return time.Now().Before(deadline)
	}

	if output, ok := k.upgrade(t); !ok || !strings.Contains(output, "waiting for member /dns/skiff-1.skiff/tcp/9490") {
		t.Fatalf("the upgrade finished: %t, want it to wait for skiff-1 and then finish:\n%s", ok, output)
	}
	return deleted
}

// setFlag replaces the value of a flag in the template, given as --name=value.
func (p *pods) setFlag(flag string) {
	name, _, _ := strings.Cut(flag, "=")
	p.args = slices.Clone(p.args)
	p.args[slices.IndexFunc(p.args, func(a string) bool { return strings.HasPrefix(a, name+"=") })] = flag
}

// startBeforeDNS starts a new pod, whose name resolves only after it has failed to join once.
func (p *pods) startBeforeDNS(i int) {
	p.t.Helper()
	p.place(i)
	pod := p.serveOn(p.machines[i], i)
	p.running[i] = pod
	clustertest.Until(p.t, "the pod says that the leader cannot connect to it", func() bool {
		log, err := os.ReadFile(pod.log.Name())
		return err == nil && bytes.Contains(log, []byte("cannot connect to this node at"))
	})
	p.publish(i)
}

// The template works with a DNS server and processes: bootstrap in any order, a rolling upgrade in
// which each pod returns with another IP address, a fourth pod with a late DNS record, commands,
// metrics, a recovery, a backup and its restore.
func TestKubernetesPods(t *testing.T) {
	t.Parallel()
	_, _, set := template(t)
	container := set.Spec.Template.Spec.Containers[0]
	p := &pods{hosts: newHosts(t), args: container.Args[1:]} // without "serve"
	p.resolver = p.serveDNS()

	for _, i := range []int{2, 0, 1} {
		p.start(i)
	}
	for _, pod := range p.running {
		pod.awaitReady()
	}
	p.recoversFromOneVolume()

	db, err := skiff.Dial(testmode.Context(t), nil, skiff.DialOptions{TLS: p.tls(), Discover: p.service("skiff")})
	require.NoError(t, err)
	defer func() { _ = db.Close() }()
	l := newLedger()
	stop := l.write("pods", db)
	defer stop()
	l.await(t, 10)

	p.running[1].stop()
	if deleted := p.upgrade(1); !slices.Equal(deleted, []int{2, 1, 0}) {
		t.Errorf("the upgrade has deleted the pods %v, want [2 1 0]", deleted)
	}

	p.startBeforeDNS(3)
	p.running[3].awaitReady()
	l.await(t, 10)

	stop()
	for _, err := range l.failures {
		t.Error(err)
	}
	if missing := l.missing(t, db); len(missing) > 0 {
		t.Errorf("%d of %d writes are missing", len(missing), l.len())
	}

	if out, err := p.exec(0, "peers"); err != nil || strings.Count(out, " voter ") != 4 {
		t.Errorf("peers: %v, want 4 voters in:\n%s", err, out)
	}

	p.name("skiff-0.skiff")
	if out, err := p.exec(0, "peers"); err != nil {
		t.Errorf("a command in a pod without a DNS record: %v\n%s", err, out)
	}
	p.publish(0)

	metrics := p.scrape(3)
	for _, name := range []string{"skiff_ready", "skiff_disk_free_bytes"} {
		if !regexp.MustCompile(`(?m)^` + name + `\{.*\} [1-9]`).MatchString(metrics) {
			t.Errorf("%s is missing or 0:\n%s", name, metrics)
		}
	}

	if !p.passes(3, container.ReadinessProbe) || !p.passes(3, container.LivenessProbe) {
		t.Error("the readiness or the liveness probe of pod 3 fails, want both to pass")
	}

	p.restoresItsBackup()
}

// restoresItsBackup checks that a restore brings all pods back to the state of the backup.
func (p *pods) restoresItsBackup() {
	run := func(i int, args ...string) string {
		out, err := p.exec(i, append(args, "--timeout=1m")...)
		if err != nil {
			p.t.Fatalf("%q: %v\n%s", args, err, out)
		}
		return out
	}
	run(0, "put", "k", "in the backup")
	u := p.backUp()
	run(0, "put", "k", "after the backup")
	p.restore(u)
	if value, peers := run(2, "get", "k"), run(0, "peers"); value != "in the backup" || strings.Count(peers, " voter ") != len(p.running) {
		p.t.Errorf("the restored cluster has %q, want 'in the backup', and %d voters in:\n%s",
			value, len(p.running), peers)
	}
}

// Machines that know only a service name bootstrap a cluster, and a command discovers it. Each
// machine has a certificate for its own host name, which the SRV records point to.
func TestServiceRecords(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	resolver, certs := h.serveDNS(), t.TempDir()
	names := []string{"db-0.shop", "db-1.shop", "db-2.shop"}
	h.name("_skiff._tcp.shop", names...)

	cert := func(args ...string) {
		t.Helper()
		if out, err := exec.Command(h.binary, append([]string{"cert", "--dir", certs}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	cert("ca")
	security := func(name string) []string {
		return []string{
			"--tls-ca", filepath.Join(certs, "ca.pem"),
			"--tls-cert", filepath.Join(certs, name+".pem"),
			"--tls-key", filepath.Join(certs, name+"-key.pem"),
		}
	}

	var host *netlab.Host
	var all []*served
	for _, name := range names {
		cert("node", name)
		var err error
		if host, err = h.lab.AddHost(); err != nil {
			t.Fatal(err)
		}
		h.name(name, host.IP().String())
		all = append(all, h.serve(host, resolver, append(security(name), name+":9490", "--listen", host.IP().String()+":9490",
			"--dir", t.TempDir(), "--join", "srv:_skiff._tcp.shop", "--expect", "3")...))
	}
	for _, node := range all {
		node.awaitReady()
	}

	runAs := func(name string, args ...string) ([]byte, error) {
		args = slices.Concat([]string{h.binary}, args, []string{"--node", "srv:_skiff._tcp.shop"}, security(name))
		command := host.In(withResolver(resolver, args...)...)
		return exec.Command(command[0], command[1:]...).CombinedOutput()
	}
	if out, err := runAs(names[0], "access", "grant", "app", "--read", "order/"); err != nil {
		t.Fatalf("grant: %v\n%s", err, out)
	}

	cert("client", "app")
	if out, err := runAs("app", "peers"); err != nil || strings.Count(string(out), " voter ") != 3 {
		t.Errorf("peers: %v, want 3 voters in:\n%s", err, out)
	}
}

// Machines in a local network that know only a name bootstrap a cluster, with the commands in
// docs/discovery.md. Another machine joins later, and a command discovers the cluster.
func TestMulticast(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	page, err := os.ReadFile("../docs/discovery.md")
	require.NoError(t, err)
	secret, serve := "", ""
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		switch {
		case strings.HasPrefix(block[1], "skiff secret"):
			secret = strings.ReplaceAll(block[1], "skiff secret", h.binary+" secret")
		case strings.Contains(block[1], "--join mdns:shop"):
			serve = strings.NewReplacer("\\\n", "", " &\n", "").Replace(block[1])
		}
	}

	dir := t.TempDir()
	making := exec.Command("sh", "-ec", secret)
	making.Dir = dir
	if out, err := making.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	args := strings.Fields(serve)
	if len(args) < 7 || strings.Join(args[:2], " ") != "skiff serve" {
		t.Fatalf("the multicast command in docs/discovery.md is %q, want 'skiff serve' and at least 7 words in all",
			args)
	}
	args = args[2:]
	for i, a := range args {
		if strings.HasSuffix(a, ".secret") {
			args[i] = filepath.Join(dir, a)
		}
	}
	security := args[slices.Index(args, "--secret-file"):]

	start := func() (*netlab.Host, *served) {
		host, err := h.lab.AddHost()
		require.NoError(t, err)
		own := slices.Clone(args)
		own[0], own[slices.Index(own, "--dir")+1] = host.IP().String()+":9490", t.TempDir()
		return host, h.serve(host, "", own...)
	}

	var all []*served
	for range 3 {
		_, node := start()
		all = append(all, node)
	}
	for _, node := range all {
		node.awaitReady()
	}

	host, fourth := start()
	fourth.awaitReady()

	command := host.In(append([]string{h.binary, "peers", "--node", "mdns:shop"}, security...)...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if err != nil || strings.Count(string(out), " voter ") != 4 {
		t.Errorf("peers: %v, want 4 voters in:\n%s", err, out)
	}
}
