package data

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/generate"
	"github.com/skiffdb/skiff/internal/addon/records"
	"pgregory.net/rapid"
)

// TestConditionsInJSON checks that JSON can express any key, value and version.
func TestConditionsInJSON(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key, value := append([]byte{}, generate.Bytes().Draw(t, "key")...), append([]byte{}, generate.Bytes().Draw(t, "value")...)
		version := rapid.Uint64().Draw(t, "version")
		inKey, inValue := records.AppendField(nil, "key", key), records.AppendField(nil, "value", value)
		in := fmt.Sprintf(`{"if":"absent",%s}
{"if":"present",%s}
{"if":"value",%s,%s}
{"if":"version",%s,"version":%d}
`, inKey, inKey, inKey, inValue, inKey, version)
		got := newTransaction(true)
		if err := got.decode(cli.NewLines("f", strings.NewReader(in), maxBatchLine)); err != nil {
			t.Fatalf("%q: %v", in, err)
		}
		want := []skiff.Condition{skiff.IfAbsent(key), skiff.IfPresent(key), skiff.IfValue(key, value), skiff.IfVersion(key, version)}
		if !reflect.DeepEqual(got.Conditions, want) || got.Batch.Len() != 0 {
			t.Fatalf("%q gave %+v, want the conditions %+v and no operations", in, got, want)
		}
	})
}

// FuzzTransactionLine checks that a line yields exactly one condition or operation, unless it is
// empty or invalid. A batch accepts the same operations, but no conditions.
func FuzzTransactionLine(f *testing.F) {
	for _, line := range []string{
		"put a 'b c' # d", "del a", "if a absent", "if a value ''", "if a version 7", "",
		`{"op":"put","key":"a","value_b64":"/w=="}`, `{"if":"version","key":"a","version":7}`, `{"if":"value","key":"","value":""}`,
	} {
		f.Add([]byte(line))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		txn, batch := newTransaction(true), newTransaction(false)
		err, batchErr := txn.decodeLine(line), batch.decodeLine(line)
		conditions, operations := len(txn.Conditions), txn.Batch.Len()
		if conditions+operations > 1 || (err != nil && conditions+operations > 0) {
			t.Errorf("%q gave %d conditions and %d operations, %v; want at most 1 in total, and none with an error",
				line, conditions, operations, err)
		}
		if len(batch.Conditions) > 0 || !bytes.Equal(batch.Batch.Dump(), txn.Batch.Dump()) {
			t.Errorf("%q gave another batch than transaction: %+v, %+v", line, batch, txn)
		}
		if (batchErr == nil) != (err == nil && conditions == 0) {
			t.Errorf("%q: a batch gave %v, a transaction %v", line, batchErr, err)
		}
	})
}
