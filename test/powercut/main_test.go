package powercut

import (
	"flag"
	"os"
	"testing"

	"github.com/skiffdb/skiff/test/sandbox"
)

var (
	cutsFlag = flag.Int("powercut.cuts", 0, "power cuts per file system; 0 skips the tests")
	seedFlag = flag.Uint64("powercut.seed", 1, "seed of the cuts; the timing of the workload still varies")
)

// workloadCommand is the first argument of a workload process. The second is its boot, in JSON.
const workloadCommand = "workload"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == workloadCommand {
		runWorkload(os.Args[2])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == putsCommand {
		runPuts(os.Args[2])
		return
	}
	os.Exit(sandbox.Run(m.Run))
}
