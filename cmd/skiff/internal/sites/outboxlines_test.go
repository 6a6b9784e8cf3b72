package sites_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/outbox"
)

// BenchmarkOutboxPutLines compares the command with one call of the library. Neither has a cluster.
func BenchmarkOutboxPutLines(b *testing.B) {
	event := bytes.Repeat([]byte("e"), 100)
	for _, count := range []int{1000, 50_000} {
		b.Run(fmt.Sprint("command/", count), func(b *testing.B) {
			c := clitest.On("/unix" + filepath.Join(b.TempDir(), "nobody")).With(strings.Repeat(string(event)+"\n", count))
			for b.Loop() {
				c.OK(b, "outbox", "put", "--dir", b.TempDir(), "--prefix", "e/", "--lines")
			}
		})

		b.Run(fmt.Sprint("library/", count), func(b *testing.B) {
			offline := func(context.Context) (*skiff.DB, error) { return nil, skiff.ErrUnreachable }
			events := slices.Repeat([][]byte{event}, count)
			for b.Loop() {
				box, err := outbox.Open(b.TempDir(), offline, outbox.Options{Prefix: []byte("e/")})
				require.NoError(b, err)
				_, err = box.PutAll(b.Context(), events...)
				require.NoError(b, err)
				require.NoError(b, box.Close())
			}
		})
	}
}
