package records

import (
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Transaction collects the operations and conditions of a write from lines of JSON.
type Transaction struct {
	Conditional bool // conditions are allowed; otherwise they cause ErrUnconditional
	Conditions  []skiff.Condition
	Batch       leveldb.Batch
	Size        int // a lower bound for the bytes that count towards MaxBatchSize

	absentKeys [][]byte // the keys that a condition requires to be absent
}

// itemOverhead is the least that MaxBatchSize counts for an item, besides its key and value.
const itemOverhead = 16

// Put adds a put.
func (t *Transaction) Put(key, value []byte) {
	t.Batch.Put(key, value)
	t.Size += len(key) + len(value) + itemOverhead
}

// Delete adds a deletion.
func (t *Transaction) Delete(key []byte) {
	t.Batch.Delete(key)
	t.Size += len(key) + itemOverhead
}

// AddCondition adds a condition whose key and value have size bytes.
func (t *Transaction) AddCondition(c skiff.Condition, size int) {
	t.Conditions = append(t.Conditions, c)
	t.Size += size + itemOverhead
}

// AddVersionCondition adds the condition that a key has a version. Version 0 means absent.
func (t *Transaction) AddVersionCondition(key []byte, version uint64) {
	t.AddCondition(skiff.IfVersion(key, version), len(key))
	if version == 0 {
		t.absentKeys = append(t.absentKeys, key)
	}
}

// MakeNewKeysPermanent exempts the keys that must be absent from the TTL of the handle. Call it for a
// write through [skiff.DB.KeepTTL]. That refuses an absent key, which may have just expired. With the
// condition, the caller has said that it means to create the key.
func (t *Transaction) MakeNewKeysPermanent() {
	for _, key := range t.absentKeys {
		t.Conditions = append(t.Conditions, skiff.SetExpiry(key, skiff.ExpiryNone))
	}
}

// ErrUnconditional means that the input has a condition, although Transaction.Conditional is false.
var ErrUnconditional = errors.New(`a batch has no conditions: use "skiff txn"`)

// DecodeJSON decodes one JSON object, which is an operation or a condition, and adds it to t.
func (t *Transaction) DecodeJSON(line []byte) error {
	fields, err := DecodeFields(line)
	if err != nil {
		return err
	}
	if _, conditional := fields["if"]; conditional {
		return t.decodeJSONCondition(fields)
	}
	op, hasOp, err := fields.Text("op")
	switch {
	case err != nil:
		return err
	case op == "put" || !hasOp:
		r, err := fields.Record()
		if err != nil {
			return err
		}
		t.Put(r.Key, r.Value)
		return nil
	case op == "del":
		key, err := fields.Take("key")
		if err != nil {
			return err
		}
		t.Delete(key)
		return fields.Empty()
	}
	return fmt.Errorf(`"op" is %.100q, not "put" or "del"`, op)
}

// decodeJSONCondition adds a condition such as {"if":"version","key":"k","version":7} to t.
func (t *Transaction) decodeJSONCondition(fields Fields) error {
	if !t.Conditional {
		return ErrUnconditional
	}
	kind, _, err := fields.Text("if")
	if err != nil {
		return err
	}
	key, err := fields.Take("key")
	if err != nil {
		return err
	}

	switch kind {
	case "absent":
		t.AddVersionCondition(key, 0)
	case "present":
		t.AddCondition(skiff.IfPresent(key), len(key))
	case "value":
		value, err := fields.Value()
		if err != nil {
			return err
		}
		t.AddCondition(skiff.IfValue(key, value), len(key)+len(value))
	case "version":
		version, err := fields.Number("version")
		if err != nil {
			return err
		}
		t.AddVersionCondition(key, version)
	default:
		return fmt.Errorf(`"if" is %.100q, not "absent", "present", "value" or "version"`, kind)
	}
	return fields.Empty()
}
