package table

import "reflect"

// BatchRows is the number of small rows in a full batch of PutAll.
const BatchRows = batchRows

// Queues returns the number of keys for which the table holds state.
func (t *Table[K, V]) Queues() int {
	t.updates.mu.Lock()
	defer t.updates.mu.Unlock()
	return len(t.updates.queues)
}

// RoundTripJSON encodes and decodes an addressable value as the codec does. Its type may be made at
// run time, which a type parameter cannot be.
func RoundTripJSON(v reflect.Value) (reflect.Value, error) {
	return jsonCodec.encodeAndDecode(v)
}

// RoundTripMsgpack is RoundTripJSON for MessagePack.
func RoundTripMsgpack(v reflect.Value) (reflect.Value, error) {
	return msgpackCodec.encodeAndDecode(v)
}

func (c valueCodec) encodeAndDecode(v reflect.Value) (reflect.Value, error) {
	b, err := c.encode(v.Addr().Interface())
	if err != nil {
		return reflect.Value{}, err
	}
	return c.tryDecode(b, v.Type())
}
