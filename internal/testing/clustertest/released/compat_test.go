package released_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

var (
	_ clustertest.LevelDB[*leveldb.Snapshot, *leveldb.Transaction] = (*leveldb.DB)(nil)
	_ clustertest.LevelDB[*skiff.Snapshot, *skiff.Transaction]     = (*skiff.DB)(nil)

	_ clustertest.LevelSnapshot = (*leveldb.Snapshot)(nil)
	_ clustertest.LevelSnapshot = (*skiff.Snapshot)(nil)

	_ clustertest.LevelTransaction = (*leveldb.Transaction)(nil)
	_ clustertest.LevelTransaction = (*skiff.Transaction)(nil)
)

// TestMethodsOfGoleveldb checks that Skiff's types have all methods of the linked goleveldb, with
// the same signatures. It fails if a new goleveldb version adds methods.
func TestMethodsOfGoleveldb(t *testing.T) {
	for _, pair := range []struct{ theirs, ours reflect.Type }{
		{reflect.TypeFor[*leveldb.DB](), reflect.TypeFor[*skiff.DB]()},
		{reflect.TypeFor[*leveldb.Snapshot](), reflect.TypeFor[*skiff.Snapshot]()},
		{reflect.TypeFor[*leveldb.Transaction](), reflect.TypeFor[*skiff.Transaction]()},
	} {
		for their := range pair.theirs.Methods() {
			our, found := pair.ours.MethodByName(their.Name)
			if !found {
				t.Errorf("%v has no %s", pair.ours, their.Name)
			} else if want, got := signature(their), signature(our); got != want {
				t.Errorf("%v has %s as %s, want %s", pair.ours, their.Name, got, want)
			}
		}
	}
}

// signature returns a method's type as a string, normalized so that corresponding types of
// goleveldb and Skiff compare equal.
func signature(m reflect.Method) string {
	return strings.NewReplacer(
		"*leveldb.DB,", "*skiff.DB,", "*leveldb.DB)", "*skiff.DB)",
		"*leveldb.Snapshot", "*skiff.Snapshot",
		"*leveldb.Transaction", "*skiff.Transaction",
	).Replace(m.Type.String())
}
