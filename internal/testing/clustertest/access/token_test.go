package access_test

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A Kubernetes Secret that is made from a file keeps the file's newline.
func TestTokenWithNewline(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, readsAll)
		token, err := c.Node(0).DB().Cluster().NewToken(t.Context(), "app")
		require.NoError(t, err)
		db, err := skiff.Dial(t.Context(), c.Addrs, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       &skiff.TLS{CAFile: ca.CaFile},
			Token:     token + "\n",
		})
		require.NoError(t, err)
		defer db.Close()
		clustertest.WantAbsent(t, db, "k")
		_, err = db.AsToken(t.Context(), token+"\r\n")
		require.NoError(t, err)
	})
}
