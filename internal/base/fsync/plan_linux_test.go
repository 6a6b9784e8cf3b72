package fsync

import (
	"io/fs"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"
)

// test/oldkernel checks the same choices under a kernel on which they matter.
func TestExtraCallsOnlyWhereNeeded(t *testing.T) {
	const affected, corrected = "6.1.0-61-cloud-amd64", "7.0.0"
	for name, c := range map[string]struct {
		kind                    kind
		ifAffected, ifCorrected plan
	}{
		"XFS":        {kind: xfs, ifAffected: plan{dataOnly: true}, ifCorrected: plan{dataOnly: true}},
		"btrfs":      {kind: other},
		"no journal": {kind: ext4NoJournal, ifAffected: plan{touch: true}},
		"in doubt":   {kind: unknown, ifAffected: plan{touch: true, twice: true}, ifCorrected: plan{twice: true}},
		"internal journal": {
			kind:        ext4InternalJournal,
			ifAffected:  plan{dataOnly: true},
			ifCorrected: plan{dataOnly: true},
		},
		"external journal": {
			kind:        ext4ExternalJournal,
			ifAffected:  plan{dataOnly: true, twice: true},
			ifCorrected: plan{dataOnly: true, twice: true},
		},
	} {
		for release, want := range map[string]plan{affected: c.ifAffected, corrected: c.ifCorrected} {
			if got := choose(c.kind, release); got != want {
				t.Errorf("%s under Linux %s: got %+v, want %+v", name, release, got, want)
			}
		}
	}
}

func TestCorrectedKernels(t *testing.T) {
	for release, want := range map[string]bool{
		"":                           false,
		"unknown":                    false,
		"5.15.200":                   false,
		"6.1.197":                    false,
		"6.8.0-100-generic":          false,
		"6.12":                       false,
		"6.12.0-124.el10.x86_64":     false,
		"6.12.79":                    false,
		"6.12.80":                    true,
		"6.12.100+deb12-cloud-amd64": true,
		"6.14.0-37-generic":          false,
		"6.17.13":                    false,
		"7.0.0-14-generic":           true,
		"10.1":                       true,
	} {
		if got := syncsWithoutJournal(release); got != want {
			t.Errorf("Linux %q counts as corrected: %t, want %t", release, got, want)
		}
	}
}

func TestKindOfVolume(t *testing.T) {
	// system has the journal_task of a device, and one journal in /proc.
	system := func(device, task, journal string) fstest.MapFS {
		return fstest.MapFS{
			"sys/dev/block/254:300":                   {Mode: fs.ModeSymlink, Data: []byte("../../block/dm-300")},
			"sys/fs/ext4/" + device + "/journal_task": {Data: []byte(task)},
			"proc/fs/jbd2/" + journal + "/info":       {},
		}
	}
	const ext4 = unix.EXT4_SUPER_MAGIC
	for name, c := range map[string]struct {
		magic int64
		root  fstest.MapFS
		want  kind
	}{
		"XFS":     {magic: unix.XFS_SUPER_MAGIC, want: xfs},
		"tmpfs":   {magic: unix.TMPFS_MAGIC, want: other},
		"overlay": {magic: unix.OVERLAYFS_SUPER_MAGIC, want: unknown},
		"internal journal": {
			magic: ext4,
			root:  system("dm-300", "412\n", "dm-300-8"),
			want:  ext4InternalJournal,
		},
		"external journal":        {magic: ext4, root: system("dm-300", "412\n", "sdb"), want: ext4ExternalJournal},
		"the same in a container": {magic: ext4, root: system("dm-300", "0\n", "sdb"), want: ext4ExternalJournal},
		"no journal":              {magic: ext4, root: system("dm-300", "<none>\n", "dm-30-8"), want: ext4NoJournal},
		"only another volume":     {magic: ext4, root: system("dm-0", "412\n", "dm-0-8"), want: unknown},
		"masked file":             {magic: ext4, root: system("dm-300", "", "sdb"), want: unknown},
		"unknown text":            {magic: ext4, root: system("dm-300", "off\n", "sdb"), want: unknown},
		"no sysfs":                {magic: ext4, want: unknown},
	} {
		v := volume{magic: c.magic, device: unix.Mkdev(254, 300)}
		if got := v.kind(c.root); got != c.want {
			t.Errorf("%s: got kind %d, want %d", name, got, c.want)
		}
	}
}
