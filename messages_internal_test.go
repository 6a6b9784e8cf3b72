package skiff

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/kv/reach"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/diskspace"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/golden"
)

// fill sets all fields in v to non-zero values.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("text")
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(7)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(7)
	case reflect.Float64:
		v.SetFloat(0.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i))
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i))
			}
		}
	}
}

// Nodes and clients of different versions exchange these messages. Fields may be added: earlier
// versions ignore them, and do not send them. Fields must not be removed or change their types.
func TestMessagesStayCompatible(t *testing.T) {
	var encodings []golden.Encoding
	for _, message := range []any{
		new(membership.Hello), new(membership.Process), new(membership.Status), new(storage.Position), new(membership.Change),
		new(status), new(protocol.ClusterView), new(protocol.ScanRequest), new(protocol.ScanReply), new(Checksum), new([]MemberStatus), new(leveldb.DBStats),
		new(protocol.HistoryRequest), new(protocol.HistoryReply), new(protocol.WatchRequest), new(protocol.WatchReply), new(protocol.MarksRequest), new(protocol.MarksReply),
		new(protocol.PollRequest), new(protocol.PollReply), new(lease.Request), new(lease.Reply),
		new(protocol.HashRequest), new(rangehash.Hash), new(session.Limits), new(reach.Request), new(reach.Reply), new(diskspace.Report),
	} {
		fill(reflect.ValueOf(message).Elem())
		encoded, err := msgpack.Marshal(message)
		if err != nil {
			t.Fatalf("%T: %v", message, err)
		}
		encodings = append(encodings, golden.Encoding{Name: reflect.TypeOf(message).Elem().String(), Bytes: encoded})
	}
	golden.CompareFunc(t, "testdata/messages.golden", encodings, func(old, current []byte) error {
		var before, now any
		if err := msgpack.Unmarshal(old, &before); err != nil {
			return err
		}
		if err := msgpack.Unmarshal(current, &now); err != nil {
			return err
		}
		return lacks(now, before, "")
	})
}

// lacks returns an error if now lacks a field of before.
func lacks(now, before any, path string) error {
	switch before := before.(type) {
	case map[string]any:
		fields, ok := now.(map[string]any)
		if !ok {
			return fmt.Errorf("%s is a %T and was a map", path, now)
		}
		for name, value := range before {
			if err := lacks(fields[name], value, path+"."+name); err != nil {
				return err
			}
		}
		return nil
	case []any:
		items, ok := now.([]any)
		if !ok || len(items) != len(before) {
			return fmt.Errorf("%s is %v and was %v", path, now, before)
		}
		for i := range before {
			if err := lacks(items[i], before[i], fmt.Sprintf("%s[%d]", path, i)); err != nil {
				return err
			}
		}
		return nil
	}
	if !reflect.DeepEqual(now, before) {
		return fmt.Errorf("%s is %v and was %v", path, now, before)
	}
	return nil
}
