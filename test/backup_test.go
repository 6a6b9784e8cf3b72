package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
)

// uploads provides the commands "skiff" and "rclone". The rclone remote is a local directory.
type uploads struct {
	bin, remote string
}

func newUploads(t *testing.T) uploads {
	t.Helper()
	u := uploads{t.TempDir(), t.TempDir()}
	binary, err := process.Binary()
	if err == nil {
		err = os.Symlink(binary, filepath.Join(u.bin, "skiff"))
	}
	if err == nil {
		script := fmt.Sprintf(`#!/bin/sh
local_path() { case $1 in backups:skiff/*) echo '%s/'"${1#*/}" ;; *) echo "$1" ;; esac; }
[ "$1" = copyto ] && cp "$(local_path "$2")" "$(local_path "$3")"
`, u.remote)
		err = os.WriteFile(filepath.Join(u.bin, "rclone"), []byte(script), 0o755) //nolint:gosec // it is run
	}
	require.NoError(t, err)
	return u
}

func (u uploads) path() string { return "PATH=" + u.bin + ":" + os.Getenv("PATH") }

// want verifies that exactly one backup was uploaded, named after its creation time.
func (u uploads) want(t *testing.T) {
	t.Helper()
	files, err := os.ReadDir(u.remote)
	if err != nil || len(files) != 1 || !regexp.MustCompile(`^20\d\d-\d\d-\d\dT\d\d\d\d\.skiff$`).MatchString(files[0].Name()) {
		t.Fatalf("the uploads are %v, %v, want one file, named after its time", files, err)
	}
	out, err := exec.Command(filepath.Join(u.bin, "skiff"), "backup", "--verify", filepath.Join(u.remote, files[0].Name())).CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// backUp runs the job in deploy/kubernetes-backup.yaml, and returns the storage with its upload.
func (p *pods) backUp() uploads {
	t := p.t
	t.Helper()
	var cron batchv1.CronJob
	require.NoError(t, yaml.UnmarshalStrict([]byte(source(t, "deploy/kubernetes-backup.yaml")), &cron))
	job, u := cron.Spec.JobTemplate.Spec, newUploads(t)
	if deadline := job.ActiveDeadlineSeconds; deadline == nil {
		t.Error("the job has no activeDeadlineSeconds, so a job that hangs prevents the next one")
	} else if *deadline >= 3600 {
		t.Errorf("activeDeadlineSeconds is %d, want less than 3600: a job that hangs prevents the next one", *deadline)
	}
	if out := p.runJob(job.Template.Spec, u); !strings.Contains(out, "complete: ") {
		t.Errorf("the job does not verify its backup:\n%s", out)
	}
	u.want(t)
	return u
}

// restore follows "Restore a backup" in docs/kubernetes.md, with the only backup in u.
func (p *pods) restore(u uploads) {
	t := p.t
	t.Helper()
	files, err := os.ReadDir(u.remote)
	require.NoError(t, err)
	var edits string
	for line := range strings.Lines(block(t, "docs/kubernetes.md", "kubernetes-restore.yaml")) {
		if strings.HasPrefix(line, "sed ") {
			edits += strings.NewReplacer("| kubectl create -f -", ">job.yaml", " &&", "").Replace(line)
		}
	}
	dir := t.TempDir()
	shell(t, "..", `cp -r deploy "$1"`, dir)
	shell(t, dir, "backup=$1\n"+edits, strings.TrimSuffix(files[0].Name(), ".skiff"))
	var job batchv1.Job
	require.NoError(t, yaml.UnmarshalStrict([]byte(shell(t, dir, "cat job.yaml")), &job))

	for _, pod := range p.running {
		pod.stop()
	}
	p.runJob(job.Spec.Template.Spec, u)
	p.setFlag(strings.TrimSpace(shell(t, dir, "grep -o -e '--dir=.*' deploy/kubernetes.yaml")))
	for i := range p.running {
		p.start(i)
	}
	for _, pod := range p.running {
		pod.awaitReady()
	}
}

// runJob runs the containers of a pod one after the other on a new host, and returns their output.
func (p *pods) runJob(pod corev1.PodSpec, u uploads) (output string) {
	t := p.t
	t.Helper()
	host, err := p.lab.AddHost()
	require.NoError(t, err)

	volumes := map[string]string{}
	for _, v := range pod.Volumes {
		switch {
		case v.Secret != nil:
			volumes[v.Name] = p.secret
		case v.PersistentVolumeClaim != nil:
			var i int
			if _, err := fmt.Sscanf(v.PersistentVolumeClaim.ClaimName, "data-skiff-%d", &i); err != nil {
				t.Fatal(err)
			}
			volumes[v.Name] = p.dirs[i]
		default:
			volumes[v.Name] = t.TempDir()
		}
	}

	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		var mounts []string
		for _, m := range c.VolumeMounts {
			if volumes[m.Name] == "" {
				t.Errorf("no volume %s", m.Name)
			}
			mounts = append(mounts, m.MountPath+"/", volumes[m.Name]+"/")
		}

		command := slices.Concat(c.Command, c.Args)
		for i, a := range command {
			command[i] = strings.NewReplacer(mounts...).Replace(a)
		}
		command = host.In(withResolver(p.resolver, command...)...)

		cmd := exec.Command(command[0], command[1:]...)
		cmd.Env = append(os.Environ(), u.path())
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", c.Name, err, out)
		}
		output += string(out)
	}
	return output
}
