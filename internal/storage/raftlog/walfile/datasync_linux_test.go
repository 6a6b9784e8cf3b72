package walfile

import (
	"io/fs"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"
)

// test/oldkernel checks the same choice under a kernel on which it matters.
func TestDataSyncNeedsAJournal(t *testing.T) {
	link := &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte("../../devices/virtual/block/dm-300")}
	journalTask := func(device, task string) fstest.MapFS {
		return fstest.MapFS{"dev/block/254:300": link, "fs/ext4/" + device + "/journal_task": {Data: []byte(task)}}
	}
	const ext4 = unix.EXT4_SUPER_MAGIC
	for name, c := range map[string]struct {
		magic int64
		sysfs fstest.MapFS
		want  bool
	}{
		"XFS":                       {magic: unix.XFS_SUPER_MAGIC, want: true},
		"ext4 with a journal":       {magic: ext4, sysfs: journalTask("dm-300", "412\n"), want: true},
		"the same in a container":   {magic: ext4, sysfs: journalTask("dm-300", "0\n"), want: true},
		"ext4 without a journal":    {magic: ext4, sysfs: journalTask("dm-300", "<none>\n")},
		"journal of another volume": {magic: ext4, sysfs: journalTask("dm-0", "412\n")},
		"masked file":               {magic: ext4, sysfs: journalTask("dm-300", "")},
		"unknown text":              {magic: ext4, sysfs: journalTask("dm-300", "off\n")},
		"no sysfs":                  {magic: ext4},
		"btrfs":                     {magic: unix.BTRFS_SUPER_MAGIC},
	} {
		v := volume{magic: c.magic, device: unix.Mkdev(254, 300)}
		if got := v.suitsDataSync(c.sysfs); got != c.want {
			t.Errorf("%s: suitsDataSync is %t, want %t", name, got, c.want)
		}
	}
}
