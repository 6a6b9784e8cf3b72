package sites

import (
	"fmt"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// warnTTLKeysRemain warns that keys which another cluster wrote with a TTL will not expire after
// replication from that cluster stops. While it runs, a mirror or link must not expire such keys by
// itself, because the other cluster may write them again.
func warnTTLKeysRemain(e *cli.Env, writer string) {
	fmt.Fprintf(e.Stderr, "keys that %s wrote with a TTL never expire here, unless they are written again; "+
		"only 'skiff backup' keeps TTLs\n", writer)
}
