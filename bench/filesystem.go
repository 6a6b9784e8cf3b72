package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

const journaledExt4 = "ext4 with a journal"

// describeFileSystem names the file system of a directory. A journal can double the flushes of a
// sync, and a loop device changes their cost.
func describeFileSystem(dir string) string {
	out, err := exec.Command("findmnt", "--noheadings", "--output", "FSTYPE,MAJ:MIN", "--target", dir).Output()
	fields := strings.Fields(string(out))
	if err != nil || len(fields) < 2 {
		return "unknown"
	}

	kind, number := fields[len(fields)-2], fields[len(fields)-1] // the last mount hides the others
	device, err := filepath.EvalSymlinks("/sys/dev/block/" + number)
	if err != nil {
		return kind
	}
	device = filepath.Base(device)

	journals, _ := filepath.Glob("/proc/fs/jbd2/" + device + "-*") // the pattern is valid
	switch {
	case kind == "ext4" && len(journals) > 0:
		kind = journaledExt4
	case kind == "ext4":
		kind += " without a journal"
	}
	if strings.HasPrefix(device, "loop") {
		kind += ", on a loop device"
	}
	return kind
}

// measureJournaled repeats the puts of the part throughput, on ext4 with a journal.
func measureJournaled(ctx context.Context, c config, dir string, r *results) error {
	if found := describeFileSystem(dir); !strings.HasPrefix(found, journaledExt4) {
		return fmt.Errorf("the file system of %s is %s; set -dir to a directory on %s",
			filepath.Dir(dir), found, journaledExt4)
	}

	c.workloads = regexp.MustCompile("^put, leader$")
	var puts results
	err := measureThroughput(ctx, c, dir, &puts)
	r.Journaled = puts.Throughput
	return err
}

func renderJournaled(r results) string {
	if r.Journaled == nil {
		return ""
	}
	return paragraphs(renderEmbedded(*r.Journaled), renderTCP(*r.Journaled))
}
