package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// results holds the results of one or more parts. Each result file holds one part.
type results struct {
	Runs       []runInfo         `json:"runs"`
	Pauses     *pauses           `json:"pauses,omitempty"`
	Throughput *throughputResult `json:"throughput,omitempty"`
	Journaled  *throughputResult `json:"journaled,omitempty"`
	Tenfold    *throughputResult `json:"tenfold,omitempty"`
	Ordered    []orderedResult   `json:"ordered,omitempty"`
	Documents  *documentsResult  `json:"documents,omitempty"`
	Reads      *throughputResult `json:"reads,omitempty"`
	Queue      *throughputResult `json:"queue,omitempty"`
	Distance   []distanceResult  `json:"distance,omitempty"`
	Links      []linkResult      `json:"links,omitempty"`
	Sizes      []sizeResult      `json:"sizes,omitempty"`
	Failovers  []failovers       `json:"failovers,omitempty"`
	Overload   []overloadResult  `json:"overload,omitempty"`
	Idle       []idleResult      `json:"idle,omitempty"`
	Embedding  []embeddingResult `json:"embedding,omitempty"`
	Large      []largeResult     `json:"large,omitempty"`
}

// runInfo records where, when and how a part was measured.
type runInfo struct {
	Part       string    `json:"part"`
	When       time.Time `json:"when"`
	Commit     string    `json:"commit"`
	Machine    string    `json:"machine"`
	FileSystem string    `json:"file_system,omitempty"`
	Seconds    float64   `json:"seconds"`
	// Stolen is the steal time: the fraction of the CPU time that a virtual machine wanted, but its
	// host gave to other guests.
	Stolen  float64 `json:"stolen"`
	Failure string  `json:"failure,omitempty"`
}

// merge adds the results of other parts.
func (r *results) merge(o results) {
	r.Runs = append(r.Runs, o.Runs...)
	r.Pauses, r.Throughput = cmp.Or(o.Pauses, r.Pauses), cmp.Or(o.Throughput, r.Throughput)
	r.Journaled = cmp.Or(o.Journaled, r.Journaled)
	r.Tenfold = cmp.Or(o.Tenfold, r.Tenfold)
	r.Documents = cmp.Or(o.Documents, r.Documents)
	r.Reads = cmp.Or(o.Reads, r.Reads)
	r.Queue = cmp.Or(o.Queue, r.Queue)
	r.Ordered = append(r.Ordered, o.Ordered...)
	r.Distance = append(r.Distance, o.Distance...)
	r.Links = append(r.Links, o.Links...)
	r.Sizes = append(r.Sizes, o.Sizes...)
	r.Failovers = append(r.Failovers, o.Failovers...)
	r.Overload = append(r.Overload, o.Overload...)
	r.Idle = append(r.Idle, o.Idle...)
	r.Embedding = append(r.Embedding, o.Embedding...)
	r.Large = append(r.Large, o.Large...)
}

func (r results) save(dir, part string) error {
	encoded, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, part+".json"), append(encoded, '\n'), 0o644)
}

// loadResults reads the result files in dir. It fails if there is no result file.
func loadResults(dir string) (all results, err error) {
	for _, p := range parts {
		path := filepath.Join(dir, p.name+".json")
		data, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		var r results
		if err == nil {
			err = json.Unmarshal(data, &r)
		}
		if err != nil {
			return all, fmt.Errorf("read %s: %w", path, err)
		}
		all.merge(r)
	}

	if len(all.Runs) == 0 {
		return all, fmt.Errorf("%s has no results; measure with -out %[1]s", dir)
	}
	return all, nil
}

// currentCommit describes the checkout. Changes to results and pages do not make it "modified".
func currentCommit() string {
	head, err := exec.Command("git", "rev-parse", "--short=7", "HEAD").Output()
	if err != nil {
		return "unknown"
	}

	commit := strings.TrimSpace(string(head))
	if changed, _ := exec.Command("git", "status", "--porcelain",
		"--", ":/*.go", ":/*go.mod").Output(); len(changed) > 0 {
		commit += ", modified"
	}
	return commit
}

func describeMachine() string {
	cpu := runtime.GOARCH
	info, _ := os.ReadFile("/proc/cpuinfo") // only exists on Linux
	if _, rest, ok := strings.Cut(string(info), "model name"); ok {
		line, _, _ := strings.Cut(rest, "\n")
		cpu = strings.Trim(line, " \t:")
	}
	return fmt.Sprintf("%s, %d cores, %s", cpu, runtime.NumCPU(), runtime.Version())
}
