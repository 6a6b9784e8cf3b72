package importleveldb_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	testmode.Quick()
	// mpoolDrain lives for a second after Close.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}
