package table_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// Link is a short link.
type Link struct {
	URL   string `json:"url"`
	Owner string `json:"owner"`
	Hits  int64  `json:"hits"`
}

// ownerCode is the key of the index: an owner, and the code of one of their links.
type ownerCode = table.Pair[string, string]

// Shortener is a URL shortener.
type Shortener struct {
	db      *skiff.DB
	links   *table.Table[string, Link]
	byOwner *table.Table[ownerCode, struct{}]
}

func NewShortener(db *skiff.DB) *Shortener {
	return &Shortener{
		db:      db,
		links:   table.New[string, Link](db, "link/"),
		byOwner: table.New[ownerCode, struct{}](db, "link-by-owner/"),
	}
}

// Create adds a link and its index row. If the code is taken, the error is skiff.ErrConflict.
func (s *Shortener) Create(ctx context.Context, owner, code, url string) error {
	return s.db.Update(ctx, func(tx *skiff.Tx) error {
		if err := s.links.WithTx(tx).Insert(code, Link{URL: url, Owner: owner}); err != nil {
			return err
		}
		return s.byOwner.WithTx(tx).Put(ownerCode{First: owner, Second: code}, struct{}{})
	})
}

// Visit counts a hit and returns the URL. Concurrent visits of one link share a commit.
func (s *Shortener) Visit(ctx context.Context, code string) (url string, err error) {
	link, err := s.links.Update(ctx, code, func(link Link, found bool) (Link, error) {
		if !found {
			return link, skiff.ErrNotFound
		}
		link.Hits++
		return link, nil
	})
	return link.URL, err
}

// List returns a page of an owner's links, from one snapshot. after is the last code of the previous
// page, or "" for the first.
func (s *Shortener) List(
	ctx context.Context, owner, after string, size int,
) (page []table.Row[string, Link], err error) {
	owned := table.PairRange[string, string](owner)
	owned.Limit = size

	err = s.db.View(ctx, func(tx *skiff.Tx) error {
		page = nil // View may run this function again
		for entry, err := range s.byOwner.WithTx(tx).ScanAfter(ownerCode{First: owner, Second: after}, owned) {
			if err != nil {
				return err
			}
			link, err := s.links.WithTx(tx).Get(entry.Key.Second)
			if err != nil {
				return err
			}
			page = append(page, table.Row[string, Link]{Key: entry.Key.Second, Value: link})
		}
		return nil
	})
	return page, err
}

// A URL shortener with hit counts and a paged list by owner.
func Example_urlShortener() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	db, stop := openDB(ctx) // node.DB(), or skiff.Dial
	defer stop()

	s := NewShortener(db)
	check(s.Create(ctx, "ada", "blog", "https://example.com/blog"))
	check(s.Create(ctx, "ada", "cv", "https://example.com/cv"))
	check(s.Create(ctx, "ada", "notes", "https://example.com/notes"))
	check(s.Create(ctx, "adam", "shop", "https://example.org/shop"))
	fmt.Println("taken:", errors.Is(s.Create(ctx, "adam", "cv", "https://example.org/cv"), skiff.ErrConflict))

	for _, code := range []string{"cv", "cv", "notes"} {
		url, err := s.Visit(ctx, code)
		check(err)
		fmt.Println("redirect to", url)
	}

	for number, after := 1, ""; ; number++ {
		page, err := s.List(ctx, "ada", after, 2)
		check(err)
		if len(page) == 0 {
			break
		}
		for _, row := range page {
			fmt.Printf("page %d: %s, hits: %d\n", number, row.Key, row.Value.Hits)
		}
		after = page[len(page)-1].Key
	}
	// Output:
	// taken: true
	// redirect to https://example.com/cv
	// redirect to https://example.com/cv
	// redirect to https://example.com/notes
	// page 1: blog, hits: 0
	// page 1: cv, hits: 2
	// page 2: notes, hits: 1
}
