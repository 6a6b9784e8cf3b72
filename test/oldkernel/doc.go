// Package oldkernel checks durability under another kernel than the host's. It has only tests, which
// need the flag -oldkernel.dir; "scripts/deep old_kernel" runs them with Debian 12's Linux 6.1.
//
// Each test boots a VM whose only program is the command guest. A reset of the VM loses its page
// cache, but not the writes that the virtual disk has received. A real disk can also lose those until
// it is flushed, so the tests count the flushes too.
package oldkernel
