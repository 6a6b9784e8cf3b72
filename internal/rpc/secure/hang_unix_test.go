//go:build unix

package secure

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// While the disk with the certificates is hung, connections use the previous certificates.
func TestHangingFile(t *testing.T) {
	dir := t.TempDir()
	a := newAuthority(t, dir)
	p, err := a.Member([]string{"a.example"}, time.Hour)
	require.NoError(t, err)
	c := write(t, dir, p)
	l, err := New(c)
	require.NoError(t, err)

	require.NoError(t, os.Remove(c.KeyFile))
	if err := syscall.Mkfifo(c.KeyFile, 0o600); err != nil {
		t.Skip("there are no pipes here: ", err)
	}

	l.checked = time.Time{}
	done := make(chan *credentials)
	go func() { done <- l.current() }()                   // opens the pipe, and waits for a writer
	writer, err := os.OpenFile(c.KeyFile, os.O_WRONLY, 0) // waits for that reader
	require.NoError(t, err)
	if l.current() != l.creds { // must not wait for the blocked caller
		t.Error("another content is in use")
	}

	require.NoError(t, writer.Close())
	if m := <-done; len(m.certificates) != 1 || l.failure == nil {
		t.Errorf("after an empty key: %d certificates and the failure %v, want 1 and a failure",
			len(m.certificates), l.failure)
	}
}
