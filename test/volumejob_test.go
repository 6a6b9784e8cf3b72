package test

import (
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	"sigs.k8s.io/yaml"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// runVolumeJobs runs the jobs that the block of docs/kubernetes.md with this text creates.
func (p *pods) runVolumeJobs(text string) {
	const page = "docs/kubernetes.md"
	script := "kubectl() { if [ $1 = create ]; then cat; echo ---; fi; }\n" + block(p.t, page, "on_volume()") + block(p.t, page, text)
	for manifest := range strings.SplitSeq(strings.TrimSuffix(shell(p.t, "..", script), "---\n"), "---\n") {
		var job batchv1.Job
		require.NoError(p.t, yaml.UnmarshalStrict([]byte(manifest), &job))
		p.runJob(job.Spec.Template.Spec, newUploads(p.t))
	}
}

// recoversFromOneVolume follows "Recover from a lost quorum" in docs/kubernetes.md.
func (p *pods) recoversFromOneVolume() {
	run := func(i int, args ...string) {
		if out, err := p.exec(i, append(args, "--timeout=1m")...); err != nil {
			p.t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	run(0, "put", "survivor", "v")
	run(0, "get", "survivor") // pod 0 has it now
	for _, pod := range p.running {
		pod.stop()
	}
	p.runVolumeJobs("skiff, check")
	p.runVolumeJobs("skiff, recover")
	for i := range p.running {
		p.start(i)
	}
	for i, pod := range p.running {
		pod.awaitReady()
		run(i, "get", "survivor")
	}
}
