package skiff

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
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
	// The labels are the names in the golden file. They stay when a type or package is renamed.
	for label, message := range map[string]any{
		"membership.Hello":        new(membership.Hello),
		"membership.Process":      new(membership.Process),
		"membership.Status":       new(membership.Status),
		"storage.Position":        new(storage.Position),
		"membership.Change":       new(membership.Change),
		"skiff.status":            new(status),
		"protocol.ClusterView":    new(protocol.ClusterView),
		"protocol.ScanRequest":    new(protocol.ScanRequest),
		"protocol.ScanReply":      new(protocol.ScanReply),
		"skiff.Checksum":          new(Checksum),
		"[]skiff.MemberStatus":    new([]MemberStatus),
		"leveldb.DBStats":         new(leveldb.DBStats),
		"protocol.HistoryRequest": new(protocol.HistoryRequest),
		"protocol.HistoryReply":   new(protocol.HistoryReply),
		"protocol.WatchRequest":   new(protocol.WatchRequest),
		"protocol.WatchReply":     new(protocol.WatchReply),
		"protocol.MarksRequest":   new(protocol.MarksRequest),
		"protocol.MarksReply":     new(protocol.MarksReply),
		"protocol.PollRequest":    new(protocol.PollRequest),
		"protocol.PollReply":      new(protocol.PollReply),
		"lease.Request":           new(lease.Request),
		"lease.Reply":             new(lease.Reply),
		"protocol.HashRequest":    new(protocol.HashRequest),
		"rangehash.Hash":          new(rangehash.Hash),
		"session.Limits":          new(session.Limits),
		"reach.Request":           new(commitlevel.Request),
		"reach.Reply":             new(commitlevel.Reply),
		"diskspace.Report":        new(diskspace.Report),
	} {
		fill(reflect.ValueOf(message).Elem())
		encoded, err := msgpack.Marshal(message)
		if err != nil {
			t.Fatalf("%T: %v", message, err)
		}
		encodings = append(encodings, golden.Encoding{Name: label, Bytes: encoded})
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
