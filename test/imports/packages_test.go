package imports

import "strings"

// published is a package that uses goleveldb.
type published struct {
	module    string            // PATH@VERSION
	dir       string            // directory of the package within the module
	cluster   map[string]string // the tests that differ in a cluster, and why
	unstable  map[string]string // tests that are skipped because they are flaky with goleveldb too, and why
	slow      bool              // runs with SKIFF_TEST_DEEP only
	slowTests []string          // they run with SKIFF_TEST_DEEP only

	original, changed string // test binaries
}

// The reasons why a test differs in a cluster. docs/leveldb.md lists the same differences for
// users.
const (
	pathIsMarker = "The path contains only a marker."
	sameName     = "The last parts of two paths are equal."
	openedTwice  = "A process opens a database once, also with ReadOnly."
	damagesFiles = "The test deletes a file of the database, and expects an error."
)

var packages = []published{
	{
		module: "github.com/btcsuite/btcd@v0.26.2",
		dir:    "database/ffldb",
	},
	{
		module: "github.com/syncthing/syncthing@v1.30.0",
		dir:    "lib/db/backend",
	},
	{
		module: "github.com/syncthing/syncthing@v1.30.0",
		dir:    "lib/db",
		slow:   true, // and its databases are in memory
	},
	{
		module: "github.com/ethereum/go-ethereum@v1.17.11",
		dir:    "ethdb/leveldb",
	},
	{
		module: "github.com/ethereum/go-ethereum@v1.17.11",
		dir:    "p2p/enode",
	},
	{
		module:    "github.com/ipfs/go-ds-leveldb@v0.5.3",
		cluster:   map[string]string{"TestDiskUsage": pathIsMarker},
		slowTests: []string{"TestSuite"},
	},
	{
		module: "github.com/cosmos/cosmos-db@v1.1.3",
		cluster: map[string]string{
			"TestDBIterator/goleveldb":  sameName,
			"TestGoLevelDBNewGoLevelDB": openedTwice,
		},
	},
	{
		module:  "gitea.com/lunny/levelqueue@v0.5.1",
		cluster: map[string]string{"TestOpenRecoverAndErrors": damagesFiles},
		unstable: map[string]string{
			"TestPerProducerOrder":  "The last check for an empty queue drops the item that it finds.",
			"TestPairwiseWithClose": "It gives goroutines a second to end, and one of goleveldb's lives as long after Close.",
		},
		slowTests: []string{
			"TestConcurrent.*", "TestCrashRecovery", "TestKillRecovery", "TestPairwise.*", "TestRemoveAll.*", "TestRecover.*",
		},
	},
}

func (p *published) name() string {
	path, _, _ := strings.Cut(p.module, "@")
	if p.dir == "" {
		return path
	}
	return path + "/" + p.dir
}
