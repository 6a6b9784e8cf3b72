package node

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

func NewSecretCmd(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret, which secures one cluster",
		Long: `Print a new secret. Save it in a file, copy that to each node, and pass it as
--secret-file. The nodes then use mutual TLS (mTLS), without certificate files.
If the output is a file that others can access, its mode becomes 0600.

Every holder of the secret is a member, with full access. Give clients a token
instead; see "skiff access token".

To rotate the secret, append a new one, and copy the file to all nodes. Reissue
the clients' tokens and certificates. Then delete the old line on all nodes, or
comment it out with #. No restart is needed.`,
		Example: `  skiff secret > cluster.secret
  skiff serve db-1.example:9490 --dir data --secret-file cluster.secret`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := cli.MakePrivate(e.Stdout); err != nil {
				return err
			}

			line := secure.NewSecret()
			if hasContent(e.Stdout) { // its last line may lack the newline
				line = "\n" + line
			}
			_, err := fmt.Fprintln(e.Stdout, line)
			return err
		},
	}
}

// hasContent reports whether w is a regular file that is not empty.
func hasContent(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}
