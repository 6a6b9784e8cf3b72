package test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// podStatus is the status of a pod, as the API server reports it.
type podStatus struct{ outdated, ready, terminating bool }

// kubernetes is the cluster that deploy/kubernetes-upgrade.sh sees through kubectl.
type kubernetes struct {
	replicas   int
	unobserved bool               // the controller has not seen the latest StatefulSet yet
	pods       func() []podStatus // by ordinal
	exec       func(pod int, args ...string) (output string, err error)
	delete     func(pod int)
	sleep      func() (goOn bool) // false interrupts the script
}

// answer returns the result of one call of kubectl or sleep.
func (k *kubernetes) answer(t *testing.T, call string) (output string, exitCode int) {
	var pod int
	is := func(format string) bool {
		_, err := fmt.Sscanf(call, "kubectl -n shop "+format, &pod)
		return err == nil
	}
	switch {
	case call == "sleep 1":
		return "", map[bool]int{false: 1}[k.sleep()]
	case strings.HasPrefix(call, "kubectl -n shop get statefulset skiff "):
		return fmt.Sprintf("%d 2 %d new", k.replicas, map[bool]int{true: 1, false: 2}[k.unobserved]), 0
	case strings.HasPrefix(call, "kubectl -n shop get pods "):
		for i, p := range k.pods() {
			output += fmt.Sprintf("skiff-%d,%s,%s,%s\n", i, map[bool]string{true: "old", false: "new"}[p.outdated],
				map[bool]string{true: "True", false: "False"}[p.ready], map[bool]string{true: "2026-01-02T03:04:05Z"}[p.terminating])
		}
		return output, 0
	case is("exec skiff-%d -- skiff"):
		_, args, _ := strings.Cut(call, "-- skiff")
		output, err := k.exec(pod, strings.Fields(args)...)
		return output, map[bool]int{false: 1}[err == nil]
	case is("delete pod skiff-%d"):
		k.delete(pod)
		return "", 0
	}
	t.Fatalf("unexpected call: %s", call)
	return "", 1
}

// upgrade runs the script, and returns its output and whether it has succeeded. Its kubectl and
// sleep send their arguments to the test on descriptor 3, and read their results from descriptor 4.
// At STDERR in a result, they write to standard error: "kubectl exec" interleaves the two streams.
// What follows NOTES goes to standard error too.
func (k *kubernetes) upgrade(t *testing.T) (output string, ok bool) {
	const relay = `#!/bin/sh
printf '%s\n' "${0##*/} $*" >&3
read -r code out <&4
case $out in *NOTES*) printf %b "${out#*NOTES}" >&2; out=${out%%NOTES*} ;; esac
printf %b "${out%%STDERR*}"
case $out in *STDERR*) echo warning >&2; printf %b "${out#*STDERR}" ;; esac
exit "$code"
`
	bin := t.TempDir()
	for _, name := range []string{"kubectl", "sleep"} {
		require.NoError(t, os.WriteFile(filepath.Join(bin, name), []byte(relay), 0o755))
	}
	calls, callWriter, callErr := os.Pipe()
	answerReader, answers, answerErr := os.Pipe()
	defer calls.Close()
	defer answers.Close()
	var out strings.Builder
	script := exec.CommandContext(t.Context(), "../deploy/kubernetes-upgrade.sh", "-n", "shop")
	script.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	script.Stdout, script.Stderr, script.ExtraFiles = &out, &out, []*os.File{callWriter, answerReader}
	require.NoError(t, errors.Join(callErr, answerErr, script.Start(), callWriter.Close(), answerReader.Close()))
	for lines := bufio.NewScanner(calls); lines.Scan(); {
		text, exitCode := k.answer(t, lines.Text())
		fmt.Fprintln(answers, exitCode, strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(text))
	}
	err := script.Wait()
	return out.String(), err == nil
}

// The script deletes a pod only while all other members are in sync, and reports what it is waiting
// for.
func TestUpgradeScript(t *testing.T) {
	old, current := podStatus{outdated: true, ready: true}, podStatus{ready: true}
	for name, test := range map[string]struct {
		replicas, voters int
		pods             []podStatus
		behind           string // the member that is not in sync, besides those without a pod
		full             string // the members whose disks are full
		verdictFails     bool   // "skiff peers --verdict" fails
		unobserved       bool

		deleted []int
		says    string // expected once in the output; if it starts with "waiting", the script does not finish
	}{
		"all pods are outdated": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{old, old, old},
			deleted:  []int{2, 1, 0},
			says:     "all 3 pods",
		},
		"one pod is outdated": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{current, old, current},
			deleted:  []int{1},
			says:     "all 3 pods",
		},
		"no pod is outdated": {replicas: 3, voters: 3, pods: []podStatus{current, current, current}, says: "all 3 pods"},
		"an old pod does not start": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{{outdated: true}, old, old},
			deleted:  []int{0, 2, 1},
			says:     "all 3 pods",
		},
		"a new pod does not start": {replicas: 3, voters: 3, pods: []podStatus{old, old, {}}, says: "waiting for pod skiff-2 to be ready"},
		"a pod is missing":         {replicas: 3, voters: 3, pods: []podStatus{old, old}, says: "waiting for pod skiff-2 to be ready"},
		"a pod is being evicted": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{{outdated: true, ready: true, terminating: true}, old, old},
			says:     "waiting for pod skiff-0 to be ready",
		},
		"a ready pod is behind": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{old, old, old},
			behind:   "skiff-1",
			says:     "waiting for member /dns/skiff-1.skiff/tcp/9490",
		},
		"a ready pod has a full disk": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{old, old, old},
			full:     "skiff-2",
			deleted:  []int{2},
			says:     "waiting for skiff-1 to be safe to stop",
		},
		"full disks make the cluster read-only": {
			replicas: 3,
			voters:   3,
			pods:     []podStatus{old, old, old},
			full:     "skiff-1 skiff-2",
			deleted:  []int{2, 1, 0},
			says:     "all 3 pods",
		},
		"the verdict is not available": {
			replicas:     3,
			voters:       3,
			pods:         []podStatus{old, old, old},
			verdictFails: true,
			says:         "waiting for skiff-2 to be safe to stop",
		},
		"a voter has a full disk, and the outdated pod has no vote": {
			replicas: 4,
			voters:   3,
			pods:     []podStatus{current, current, current, old},
			full:     "skiff-2",
			deleted:  []int{3},
			says:     "all 4 pods run the current template",
		},
		"a voter has a full disk, and the outdated pod is down": {
			replicas: 5,
			voters:   5,
			pods:     []podStatus{current, current, current, current, {outdated: true}},
			full:     "skiff-2",
			deleted:  []int{4},
			says:     "all 5 pods run the current template",
		},
		"an apply is removing two pods": {
			replicas: 3,
			voters:   5,
			pods:     []podStatus{old, old, old, old, old},
			says:     "waiting for pod skiff-3 to terminate",
		},
		"an apply has removed two pods": {
			replicas: 3,
			voters:   5,
			pods:     []podStatus{old, old, old},
			says:     "waiting for member /dns/skiff-3.skiff/tcp/9490",
		},
		"the same, with nothing to replace": {
			replicas: 3,
			voters:   5,
			pods:     []podStatus{current, current, current},
			says:     "waiting for member /dns/skiff-3.skiff/tcp/9490",
		},
		"the controller lags": {
			replicas:   3,
			voters:     3,
			pods:       []podStatus{current, current, current},
			unobserved: true,
			says:       "waiting for Kubernetes",
		},
		"two voters": {
			replicas: 2,
			voters:   2,
			pods:     []podStatus{old, current},
			deleted:  []int{0},
			says:     "warning: with 2 of the 3 voters",
		},
		"one voter": {replicas: 1, voters: 1, pods: []podStatus{old}, deleted: []int{0}, says: "warning: with 1 of the 3 voters"},
	} {
		t.Run(name, func(t *testing.T) {
			var deleted []int
			sleeps := 0
			k := kubernetes{
				replicas:   test.replicas,
				unobserved: test.unobserved,
				pods:       func() []podStatus { return test.pods },
				delete:     func(pod int) { deleted, test.pods[pod] = append(deleted, pod), current },
				sleep:      func() bool { sleeps++; return sleeps < 3 },
				exec: func(_ int, args ...string) (string, error) {
					switch isVerdict := slices.Contains(args, "--verdict"); {
					case isVerdict && test.verdictFails:
						return "NOTESskiff: timeout\n", errors.New("exit status 6")
					case isVerdict:
						return fakeVerdict(test.voters, test.full)
					}
					return fakeSkiff(test.voters, test.pods, test.behind, args)
				},
			}
			output, finished := k.upgrade(t)
			if !slices.Equal(deleted, test.deleted) || strings.Count(output, test.says) != 1 ||
				finished == strings.HasPrefix(test.says, "waiting") {
				t.Errorf("deleted %v, want %v; finished: %t; want %q once in:\n%s", deleted, test.deleted, finished, test.says, output)
			}
		})
	}
}

// fakeVerdict returns the verdict on running voters, of which some may have a full disk.
func fakeVerdict(voters int, full string) (string, error) {
	members := make([]skiff.MemberStatus, voters)
	for i := range members {
		name := fmt.Sprint("skiff-", i)
		members[i] = skiff.MemberStatus{Address: "/dns/" + name + ".skiff/tcp/9490", Voter: true, Stats: &skiff.Stats{LastIndex: 1}}
		if strings.Contains(full, name) {
			members[i].Stats.DiskReserve = 1
		}
	}
	members[0].Role = skiff.StateLeader

	verdict := skiff.Diagnose(members)
	text, err := json.MarshalIndent(verdict, "", "  ")
	if verdict.Writes != skiff.WritesCommit {
		return string(text) + "NOTEScommand terminated with exit code 5\n", errors.New("exit status 5")
	}
	return string(text), err
}

// fakeSkiff emulates "skiff peers" and "skiff wait". TestKubernetesPods uses the real commands.
func fakeSkiff(voters int, pods []podStatus, behind string, args []string) (string, error) {
	table := "ADDRESS ROLE SUFFRAGE\n/ip4/10.2.0.7/tcp/9490 unreachable nonvoter\n" // a dead read replica never matters
	for i := range voters {
		name := fmt.Sprint("skiff-", i)
		address := "/dns/" + name + ".skiff/tcp/9490"
		role := "unreachable"
		if i < len(pods) && pods[i].ready {
			role = "follower"
		}
		table += address + " " + role + " voter\n"
		if slices.Equal(args, []string{"wait", address}) && i < len(pods) && pods[i].ready && name != behind {
			return "", nil
		}
	}
	if args[0] == "peers" {
		const row = "skiff-1.skiff/tcp/9490 follower voter"
		return strings.Replace(table, row, row+"STDERR", 1), nil
	}
	return "skiff: timeout\n", errors.New("exit status 6")
}
