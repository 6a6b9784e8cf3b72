package storage

import (
	"errors"
	"maps"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// setters returns the names of a Batch's methods that write system keys.
func setters() (names []string) {
	t := reflect.TypeFor[*Batch]()
	for method := range t.Methods() {
		if name := method.Name; strings.HasPrefix(name, "Set") {
			names = append(names, name)
		}
	}
	return names
}

// sampleOf returns a value for a parameter. Numbers are small, so that they fit into the state.
func sampleOf(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	switch v.Interface().(type) {
	case []byte:
		v.SetBytes([]byte("12345678"))
	case string:
		v.SetString("a")
	case uint64:
		v.SetUint(1)
	case bool:
		v.SetBool(true)
	}
	return v
}

// pairs collects the pairs of a batch.
type pairs map[string][]byte

func (p pairs) Put(key, value []byte) { p[string(key)] = value }
func (p pairs) Delete([]byte)         {}

// The stores of released versions contain these system keys. Checking a data directory must not
// report them as corruption.
func TestSystemKeysOfReleasedVersions(t *testing.T) {
	all := pairs{}
	for _, name := range setters() {
		var b Batch
		method := reflect.ValueOf(&b).MethodByName(name)
		args := make([]reflect.Value, method.Type().NumIn())
		for i := range args {
			args[i] = sampleOf(method.Type().In(i))
		}
		method.Call(args)

		written := pairs{}
		if err := b.b.Replay(written); err != nil || len(written) == 0 {
			t.Errorf("%s wrote %d pairs, %v, want at least 1", name, len(written), err)
		}
		for key, value := range written {
			if err := CheckPair([]byte(key), value, 10); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		maps.Copy(all, written)
	}

	var marked Batch // the marker has no setter; only Store.WriteMarked writes it
	require.NoError(t, errors.Join(marked.setSystem(keyMarker, &Marker{}), marked.b.Replay(all)))

	var names []string
	for key := range all {
		names = append(names, strconv.Quote(key))
	}
	golden.Released(t, "testdata/released.txt", names)
}
