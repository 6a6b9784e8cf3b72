package main

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

func init() { generators["table"] = writeTables }

// account has the types of fields for which a codec has to choose an encoding.
type account struct {
	Name    string `json:"name"`
	Balance int64
	Rate    float64
	Active  bool
	Photo   []byte
	Opened  time.Time
	Closed  time.Time
	Tags    []string
	Limits  map[string]int
	Years   map[int]string
	Parent  *account
}

// writeTables writes rows with each value codec, and with strings, integers and times as keys.
func writeTables(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	opened := time.Date(2026, 1, 2, 15, 4, 5, 60, time.UTC)
	ada := account{
		Name:    "Ada",
		Balance: -1 << 60,
		Rate:    0.25,
		Active:  true,
		Photo:   []byte{0, 0xff},
		Opened:  opened,
		Tags:    []string{"a", "é"},
		Limits:  map[string]int{"day": 1, "week": 7, "year": 365},
		Years:   map[int]string{-1: "before", 2026: "now"},
		Parent:  &account{Name: "Anne"},
	}

	db := node.DB()
	inJSON := table.New[int64, account](db, "json/")
	inMsgpack := table.New[string, account](db, "msgpack/").WithValues(table.Msgpack[account]{})
	raw := table.New[time.Time, []byte](db, "raw/").WithValues(table.Raw{})
	return errors.Join(
		inJSON.Put(ctx, -7, ada),
		inJSON.Put(ctx, 7, account{}),
		inMsgpack.Put(ctx, "ada", ada),
		inMsgpack.Put(ctx, "zero", account{}),
		raw.Put(ctx, opened, []byte{0, 0xff}))
}
