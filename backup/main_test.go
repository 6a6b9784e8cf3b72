package backup_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	testmode.Quick()
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain")) // exits a second after Close
}
