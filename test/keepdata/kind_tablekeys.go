package main

import (
	"context"
	"errors"
	"net/netip"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

func init() { generators["tablekeys"] = writeTableKeys }

// writeTableKeys writes rows whose keys are pairs, bytes, and a type with MarshalText.
func writeTableKeys(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	type pair = table.Pair[string, int]
	db := node.DB()
	pairs := table.New[pair, string](db, "pair/")
	return errors.Join(
		pairs.Put(ctx, pair{First: "a", Second: -1}, "plain"),
		pairs.Put(ctx, pair{First: "a #%", Second: 2}, "escaped"),
		table.New[[2]byte, string](db, "bytes/").Put(ctx, [2]byte{0, 0xff}, "bytes"),
		table.New[netip.Addr, string](db, "text/").Put(ctx, netip.IPv6Loopback(), "text"))
}
