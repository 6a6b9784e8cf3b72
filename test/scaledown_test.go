package test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// run runs a command line in a pod, as "kubectl exec" does.
func (p *pods) run(args ...string) (string, error) {
	p.t.Helper()
	args = append([]string{p.binary}, append(args, "--node", "dns:skiff:9490", "--timeout", "1m",
		"--secret-file", p.secretFile())...)
	command := p.admin.In(withResolver(p.resolver, args...)...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	return string(out), err
}

func (p *pods) mustRun(args ...string) string {
	p.t.Helper()
	out, err := p.run(args...)
	if err != nil {
		p.t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return out
}

// scaleDown lowers replicas and --peer in the template, which removes the last pod.
func (p *pods) scaleDown() (address string) {
	p.t.Helper()
	last := len(p.running) - 1
	p.running[last].stop()
	address = fmt.Sprintf("skiff-%d.skiff:9490", last)
	p.running, p.ips, p.dirs = p.running[:last], p.ips[:last], p.dirs[:last]
	var peers []string
	for i := range last {
		peers = append(peers, fmt.Sprintf("skiff-%d.skiff:9490", i))
	}
	p.setFlag("--peer=" + strings.Join(peers, ","))
	p.name("skiff", p.ips...)
	p.name(fmt.Sprintf("skiff-%d.skiff", last))
	return address
}

// restart replaces a pod, and waits until it is ready.
func (p *pods) restart(i int) {
	p.t.Helper()
	p.running[i].stop()
	p.start(i)
	p.running[i].awaitReady()
}

// A Kubernetes cluster is scaled down to one pod with the steps in docs/kubernetes.md, and accepts
// writes after each later restart.
func TestKubernetesScaleDown(t *testing.T) {
	t.Parallel()
	_, _, set := template(t)
	p := &pods{hosts: newHosts(t), args: set.Spec.Template.Spec.Containers[0].Args[1:]}
	p.resolver = p.serveDNS()
	var err error
	if p.admin, err = p.lab.AddHost(); err != nil {
		t.Fatal(err)
	}

	for i := range 3 {
		p.start(i)
	}
	for i := range 3 {
		p.running[i].awaitReady()
	}

	for line := range strings.Lines(block(t, "docs/kubernetes.md", "replicas: 5")) {
		if flag, ok := strings.CutPrefix(line, "- "); ok {
			p.setFlag(strings.TrimSpace(flag))
		}
	}
	for i := 3; i < 5; i++ {
		p.start(i)
		p.running[i].awaitReady()
	}

	members := func(want int) {
		t.Helper()
		if out := p.mustRun("peers"); strings.Count(out, " voter ") != want {
			t.Fatalf("want %d members:\n%s", want, out)
		}
	}
	members(5)

	for size := 4; size >= 2; size-- {
		p.mustRun("leave", p.scaleDown())
		members(size)
		p.restart(size - 1)
		p.mustRun("put", "size", fmt.Sprint(size))
	}

	// From two to one.
	p.args = slices.DeleteFunc(slices.Clone(p.args), func(a string) bool { return strings.HasPrefix(a, "--join") })
	p.restart(1)
	p.restart(0)
	p.mustRun("leave", "skiff-1.skiff:9490")
	<-p.running[1].process.Done()
	p.start(1) // the container is restarted
	<-p.running[1].process.Done()
	members(1)
	p.scaleDown()
	p.restart(0)
	p.mustRun("put", "size", "1")
	members(1)
}
