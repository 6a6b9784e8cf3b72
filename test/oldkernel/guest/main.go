//go:build linux

// Command guest is the init process of a VM in package oldkernel. It mounts the disk, runs one task,
// prints a count, and resets the VM without a sync. It is also built from released sources.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

var (
	taskFlag      = flag.String("task", "", "put, get, fsync, fdatasync or read")
	systemFlag    = flag.String("system", "ext4", "the type of the file system")
	optionsFlag   = flag.String("options", "", "its mount options")
	writesFlag    = flag.Int("writes", 0, "the number of writes")
	holdClockFlag = flag.Bool("hold-clock", false, "set the clock to the same time before each write")
	storeFlag     = flag.String("store", "log", "what put and get use; see stores")
	flushesFlag   = flag.Int("flushes", 1, "the number of flushes that a write needs")
)

const (
	device     = "nvme0n1"
	mountPoint = "/disk"
)

func main() {
	flag.Parse()
	loadModules()
	mount("dev", "/dev", "devtmpfs", "")
	mount("proc", "/proc", "proc", "")
	mount("sys", "/sys", "sysfs", "")
	mount("/dev/"+device, mountPoint, *systemFlag, *optionsFlag)
	// An emulated CPU is slow enough for the periodic writeback to hide a missing sync.
	must(os.WriteFile("/proc/sys/vm/dirty_writeback_centisecs", []byte("0"), 0), "turn writeback off")
	fmt.Println("RESULT", tasks[*taskFlag]())
	reset()
}

// must resets the VM after an error.
func must(err error, what string) {
	if err != nil {
		fmt.Printf("%s: %v\n", what, err)
		reset()
	}
}

// reset does not return.
func reset() {
	_ = unix.IoctlSetInt(unix.Stdout, unix.TCSBRK, 1) // tcdrain; the test fails if the output is missing
	panic(unix.Reboot(unix.LINUX_REBOOT_CMD_RESTART))
}

// loadModules loads the kernel modules of the initramfs, in the order of their names.
func loadModules() {
	paths, err := filepath.Glob("/*.ko")
	must(err, "list the modules")
	for _, path := range paths {
		image, err := os.ReadFile(path)
		must(err, "read a module")
		must(unix.InitModule(image, ""), "load "+path)
	}
}

func mount(source, target, system, options string) {
	must(os.MkdirAll(target, 0o755), "create a mount point")
	must(unix.Mount(source, target, system, 0, options), "mount "+source)
}

// flushes returns how often the disk has been flushed since the boot.
func flushes() int {
	const field = 15 // "flush I/Os" in the kernel's Documentation/block/stat.rst
	stat, err := os.ReadFile("/sys/block/" + device + "/stat")
	must(err, "read the disk's counters")
	n, err := strconv.Atoi(strings.Fields(string(stat))[field])
	must(err, "parse the disk's counters")
	return n
}
