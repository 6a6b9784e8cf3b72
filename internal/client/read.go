package client

import (
	"cmp"
	"context"
	"encoding/binary"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// A read's consistency is encoded as in the protocol, see skiff.Consistency.

// Get returns the value and the version of a key.
func (c *Client) Get(ctx context.Context, consistency byte, key []byte, _ *opt.ReadOptions) ([]byte, uint64, error) {
	if isLong(key) {
		_, err := c.Has(ctx, consistency, key, nil)
		return nil, 0, cmp.Or(err, leveldb.ErrNotFound)
	}
	return protocol.DecodeVersioned(c.get(ctx, protocol.Get{Consistency: consistency, Key: key}))
}

// GetExpiring is like Get, and also returns the key's expiry.
func (c *Client) GetExpiring(
	ctx context.Context, consistency byte, key []byte,
) (value []byte, version uint64, expiry int64, err error) {
	if !isLong(key) {
		return protocol.DecodeExpiring(c.get(ctx, protocol.Get{Consistency: consistency, Key: key, WithExpiry: true}))
	}
	value, version, err = c.Get(ctx, consistency, key, nil)
	return value, version, 0, err
}

func (c *Client) get(ctx context.Context, get protocol.Get) ([]byte, error) {
	return c.read(ctx, protocol.MethodGet, get.Consistency, get.Encode())
}

// Has reports whether a key exists.
func (c *Client) Has(ctx context.Context, consistency byte, key []byte, _ *opt.ReadOptions) (bool, error) {
	if isLong(key) {
		_, err := c.Has(ctx, consistency, key[:permissionBytes], nil)
		return false, err
	}
	return protocol.DecodeBool(c.read(ctx, protocol.MethodHas, consistency, append([]byte{consistency}, key...)))
}

// TimeOf returns when a version was written, in microseconds since 1970.
func (c *Client) TimeOf(ctx context.Context, consistency byte, version uint64) (int64, error) {
	request := binary.BigEndian.AppendUint64([]byte{consistency}, version)
	return protocol.DecodeTime(c.read(ctx, protocol.MethodTimeOf, consistency, request))
}

// Property returns a goleveldb property of the current node's state store.
func (c *Client) Property(ctx context.Context, name string) (string, error) {
	reply, err := c.Call(ctx, protocol.MethodProperty, []byte(name))
	return string(reply), err
}

// CheckToken returns errs.ErrDenied unless an access token, given by its hash, belongs to a role.
// Otherwise it returns the fingerprints of the node's secrets. A node of 0.20.0 reports none.
func (c *Client) CheckToken(ctx context.Context, hash access.Token) (secrets []string, err error) {
	reply, err := c.Call(ctx, protocol.MethodCheckToken, hash[:])
	return strings.Fields(string(reply)), err
}
