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

// Shortener is a URL shortener.
type Shortener struct {
	links   *table.Table[string, Link]
	byOwner *table.Index[string, string, Link]
}

func OpenShortener(ctx context.Context, db *skiff.DB) (*Shortener, error) {
	links := table.New[string, Link](db, "link/")
	byOwner, err := table.OpenIndex(ctx, links, "owner", func(_ string, link Link) []string {
		return []string{link.Owner}
	})
	if err != nil {
		return nil, err
	}
	return &Shortener{links: links, byOwner: byOwner}, nil
}

// Create adds a link. If the code is taken, the error is skiff.ErrConflict.
func (s *Shortener) Create(ctx context.Context, owner, code, url string) error {
	return s.links.Insert(ctx, code, Link{URL: url, Owner: owner})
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
	owned := table.Equal(owner)
	owned.Limit = size

	for hit, err := range s.byOwner.ScanAfter(ctx, owner, after, owned) {
		if err != nil {
			return nil, err
		}
		page = append(page, table.Row[string, Link]{Key: hit.Key, Value: hit.Value})
	}
	return page, nil
}

// A URL shortener with hit counts and a paged list by owner.
func Example_urlShortener() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	db, stop := openDB(ctx) // node.DB(), or skiff.Dial
	defer stop()

	s, err := OpenShortener(ctx, db)
	check(err)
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
