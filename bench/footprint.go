package main

import (
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// footprint is the duration of a step, and the highest resource usage of any observed member during
// it.
type footprint struct {
	Seconds       float64 `json:"seconds"`
	CPUSeconds    float64 `json:"cpu_seconds"`
	PeakRSSBytes  uint64  `json:"peak_rss_bytes"`
	PeakDiskBytes uint64  `json:"peak_disk_bytes"` // sampled every second
}

var everyMember = []int{0, 1, 2}

// observe runs a step, and returns its footprint on the given members. The step may start members
// that are down. All given members must be running when it returns.
func (g *group) observe(members []int, step func() error) (f footprint, err error) {
	cpuBefore := map[*process]time.Duration{}
	for _, i := range members {
		if p := g.members[i]; !p.exited {
			u, err := p.use()
			if err := errors.Join(err, p.resetPeak()); err != nil {
				return f, err
			}
			cpuBefore[p] = u.cpu
		}
	}

	peakDisk := g.sampleDisk(members)
	begun := time.Now()
	err = step()
	f.Seconds = time.Since(begun).Seconds()
	f.PeakDiskBytes = peakDisk()
	if err != nil {
		return f, err
	}

	for _, i := range members {
		u, err := g.members[i].use()
		if err != nil {
			return f, err
		}
		f.CPUSeconds = max(f.CPUSeconds, (u.cpu - cpuBefore[g.members[i]]).Seconds())
		f.PeakRSSBytes = max(f.PeakRSSBytes, u.peakRSS)
	}
	return f, nil
}

// sampleDisk samples the size of the members' data directories until stop is called. stop returns
// the largest size seen.
func (g *group) sampleDisk(members []int) (stop func() uint64) {
	return samplePeak(time.Second, func() uint64 { return g.largestDir(members) })
}

// samplePeak calls sample at an interval, and a last time in stop. stop returns the largest result.
func samplePeak(interval time.Duration, sample func() uint64) (stop func() uint64) {
	var peak uint64
	var sampling sync.WaitGroup
	done := make(chan struct{})
	sampling.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(interval):
				peak = max(peak, sample())
			}
		}
	})

	return func() uint64 {
		close(done)
		sampling.Wait()
		return max(peak, sample())
	}
}

func (g *group) largestDir(members []int) (size uint64) {
	for _, i := range members {
		size = max(size, dirBytes(g.options[i].dir))
	}
	return size
}

// dirBytes returns the allocated size of all files below dir, like du. It ignores errors, because
// compactions remove files concurrently.
func dirBytes(dir string) (size uint64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var s syscall.Stat_t
		if syscall.Lstat(path, &s) == nil {
			size += uint64(s.Blocks) * 512
		}
		return nil
	})
	return size
}

func freeBytes(dir string) (uint64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(dir, &s)
	return s.Bavail * uint64(s.Bsize), err
}
