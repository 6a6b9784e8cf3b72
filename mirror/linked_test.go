package mirror_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// A mirror is refused if a link would replicate its copy back to the source, in an endless loop.
func TestTargetIsLinkedWithSource(t *testing.T) {
	run(t, 1, func(p *pair) {
		ended := make(chan error)
		ctx, cancel := context.WithCancel(p.ctx)
		go func() {
			ended <- link.Serve(ctx, p.to.Node(0), func(ctx context.Context, nodes []string) (*skiff.DB, error) {
				return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: p.from.Transport("link")})
			}, nil)
		}()
		defer func() { cancel(); <-ended }()

		p.put(p.source, "a", "1", "b/1", "1")
		stop := p.start(mirror.Options{})
		time.Sleep(10 * time.Second)

		partner := link.Partner{Name: "source", Nodes: []string{p.from.Address(0)}}
		require.NoError(t, link.SetPartner(p.ctx, p.target, partner))
		time.Sleep(time.Minute)
		if err := stop(); !errors.Is(err, mirror.ErrOverlap) {
			t.Error("after the link was added: want ErrOverlap, got", err)
		}

		require.NoError(t, mirror.Promote(p.ctx, mirror.Cluster(p.target), nil, false))
		for _, o := range []mirror.Options{
			{Into: []byte("copy/")},
			{Into: []byte("copy/"), Exclude: [][]byte{[]byte("b/")}},
		} {
			if err := p.once(o); !errors.Is(err, mirror.ErrOverlap) {
				t.Fatalf("%+v: got %v, want mirror.ErrOverlap", o, err)
			}
		}
		require.NoError(t, p.once(mirror.Options{Into: []byte("copy/"), Exclude: [][]byte{[]byte("copy/")}}))
		require.NoError(t, p.once(mirror.Options{Prefix: []byte("b/"), Into: []byte("other/")}))

		require.NoError(t, link.RemovePartner(p.ctx, p.target, "source"))
		require.NoError(t, p.once(mirror.Options{Into: []byte("third/")}))
	})
}
