package mirror_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// serve runs the target's stored mirrors on all its nodes until stop is called.
func (p *pair) serve() (stop func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	var serving sync.WaitGroup
	for _, i := range p.to.Members() {
		node := p.to.Node(i)
		serving.Go(func() {
			_ = mirror.ServeStored(ctx, node, func(ctx context.Context, m mirror.Stored) (*skiff.DB, error) {
				return skiff.Dial(ctx, m.Nodes, skiff.DialOptions{Transport: p.from.Transport("mirror"), TLS: m.TLS})
			}, nil)
		})
	}
	return func() { cancel(); serving.Wait() }
}

func (p *pair) add(m mirror.Stored) {
	p.t.Helper()
	m.Name, m.Nodes = "berlin", []string{p.from.Address(0)}
	require.NoError(p.t, mirror.Add(p.ctx, p.target, m))
}

// The target's current leader runs its stored mirrors.
func TestServe(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 3, func(p *pair) {
		defer p.serve()()
		p.add(mirror.Stored{Into: []byte("copy/")})
		p.put(p.source, "a", "1")
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"copy/a": "1"})

		p.to.Kill(p.to.Leader())
		p.put(p.source, "a", "2")
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"copy/a": "2"})

		p.add(mirror.Stored{Into: []byte("copy/"), Paused: true})
		time.Sleep(10 * time.Second)
		p.put(p.source, "a", "3")
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"copy/a": "2"})
		if s := p.state(); s.Name != "berlin" || !s.Paused || s.Stopped.IsZero() {
			p.t.Errorf("while it is paused: got %+v, want berlin, paused and stopped", s)
		}

		p.add(mirror.Stored{Into: []byte("copy/")})
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"copy/a": "3"})
		if s := p.state(); !s.Stopped.IsZero() || s.Trouble != nil {
			p.t.Errorf("while it runs: got %+v, want running without an error", s)
		}

		require.NoError(p.t, mirror.Remove(p.ctx, p.target, "berlin"))
		time.Sleep(10 * time.Second)
		p.put(p.source, "a", "4")
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"copy/a": "3"})
		if err := mirror.Remove(p.ctx, p.target, "berlin"); !errors.Is(err, mirror.ErrNoMirror) {
			p.t.Errorf("got %v, want ErrNoMirror", err)
		}
	})
}

// The node that ran a mirror crashes without a final heartbeat. If the mirror is then paused, its
// status shows it as stopped at once.
func TestPausedAfterCrash(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		stop := p.serve()
		p.add(mirror.Stored{})
		time.Sleep(20 * time.Second)

		p.to.Kill(0)
		stop()
		p.to.Restart(0)
		p.add(mirror.Stored{Paused: true})
		if s := p.state(); !s.Paused || s.Stopped.IsZero() {
			p.t.Errorf("got %+v, want paused and stopped", s)
		}

		defer p.start(mirror.Options{})() // a manual run
		time.Sleep(time.Minute)
		if s := p.state(); !s.Paused || !s.Stopped.IsZero() {
			p.t.Errorf("during a manual run: got %+v, want paused but running", s)
		}
	})
}

// OnDifference applies only to the first run, so a source that later loses its data does not wipe
// the copy.
func TestChoiceIsForFirstRun(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		stop := p.serve()
		p.put(p.source, "a", "1", "b", "2")
		p.put(p.target, "a", "precious")
		p.add(mirror.Stored{})
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"a": "precious"})
		if s := p.state(); s.Stopped.IsZero() || s.Trouble == nil {
			p.t.Errorf("before the choice: got %+v, want stopped with an error", s)
		}

		p.add(mirror.Stored{OnDifference: mirror.Replace})
		time.Sleep(20 * time.Second)
		p.wantTarget(map[string]string{"a": "1", "b": "2"})

		require.NoError(p.t, mirror.Promote(p.ctx, mirror.Cluster(p.target), nil, false))
		p.put(p.target, "c", "promoted")
		time.Sleep(20 * time.Second)
		p.wantTarget(map[string]string{"a": "1", "b": "2", "c": "promoted"})

		p.add(mirror.Stored{OnDifference: mirror.Replace})
		time.Sleep(20 * time.Second)
		p.wantTarget(map[string]string{"a": "1", "b": "2"})

		stop()
		p.from = skifftest.New(p.t, 1)
		defer p.serve()()
		time.Sleep(time.Minute)
		p.wantTarget(map[string]string{"a": "1", "b": "2"})
		if s := p.state(); s.Stopped.IsZero() || s.Trouble == nil {
			p.t.Errorf("when the source is lost: got %+v, want stopped with an error", s)
		}
	})
}

// The leader does not interrupt a manual run of a stored mirror, and resumes the mirror afterwards.
func TestStoredMirrorIsRunByHand(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		defer p.serve()()
		p.add(mirror.Stored{})
		time.Sleep(10 * time.Second)

		stop := p.start(mirror.Options{})
		time.Sleep(time.Minute)
		if err := stop(); !errors.Is(err, context.Canceled) {
			p.t.Errorf("the process was interrupted: got %v, want context.Canceled", err)
		}

		time.Sleep(20 * time.Second)
		p.put(p.source, "a", "1")
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"a": "1"})
	})
}

// A stored mirror reports that it is refused because another source is mirrored into its range.
func TestStoredMirrorIsRefused(t *testing.T) {
	run(t, 1, func(p *pair) {
		defer p.serve()()
		p.put(p.source, "a", "1")
		stop := p.start(mirror.Options{})
		time.Sleep(10 * time.Second)

		p.from = skifftest.New(p.t, 1)
		p.add(mirror.Stored{})
		time.Sleep(time.Minute)

		p.wantTarget(map[string]string{"a": "1"})
		if s := p.state(); !s.Stopped.IsZero() || s.Trouble == nil {
			p.t.Errorf("got %+v, want running with an error", s)
		}
		_ = stop()
	})
}

// The source has its own CA and access control. All nodes of the target use the role in the
// certificate of Stored.TLS. While the source is unusable, the status gives the reason within
// seconds.
func TestSourceWithAccessControl(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 3, func(p *pair) {
		p.from = skifftest.New(p.t, 1, skifftest.WithTLS())
		p.put(p.from.DB(0), "sales/a", "1", "wages/a", "2")
		admin := p.from.DB(0).Cluster() // a member
		require.NoError(p.t, admin.Grant(p.ctx, "centre", skiff.Rights{Read: [][]byte{[]byte("sales/")}}))
		require.NoError(p.t, admin.Grant(p.ctx, "alice", skiff.Rights{Administer: true}))
		p.from.Kill(0)
		defer p.serve()()

		for _, step := range []struct {
			name, want string
			change     func()
			stored     mirror.Stored
		}{
			{"the source is down", "refused", func() {}, mirror.Stored{Prefix: []byte("sales/")}},
			{"without a certificate", "TLS", func() { p.from.Restart(0) }, mirror.Stored{Prefix: []byte("sales/")}},
			{"without the right to read", "denied", func() {}, mirror.Stored{TLS: p.from.TLS("centre")}},
		} {
			step.change()
			p.add(step.stored)
			time.Sleep(9 * time.Second)
			if s := p.state(); s.Stopped.IsZero() || s.Trouble == nil ||
				!strings.Contains(s.Trouble.Error(), step.want) {
				p.t.Errorf("%s: got %+v, want stopped with this step's error", step.name, s)
			}
		}

		p.add(mirror.Stored{Prefix: []byte("sales/"), TLS: p.from.TLS("centre")})
		time.Sleep(10 * time.Second)
		p.to.Transfer((p.to.Leader() + 1) % 3)
		time.Sleep(10 * time.Second)
		p.wantTarget(map[string]string{"sales/a": "1"})
		if s := p.state(); !s.Stopped.IsZero() || s.Trouble != nil {
			p.t.Errorf("while it runs: got %+v, want running without an error", s)
		}
	})
}

// The dial function may modify its argument. That does not count as a change of the stored mirror.
func TestDialOwnsItsMirror(t *testing.T) {
	run(t, 1, func(p *pair) {
		ctx, cancel := context.WithCancel(p.ctx)
		defer cancel()
		p.add(mirror.Stored{Prefix: []byte("a/"), Exclude: [][]byte{[]byte("a/b")}, TLS: &skiff.TLS{CAFile: "ca.pem"}})

		_ = mirror.ServeStored(ctx, p.to.Node(0), func(ctx context.Context, m mirror.Stored) (*skiff.DB, error) {
			defer cancel()
			clear(m.Prefix)
			clear(m.Into)
			clear(m.Exclude[0])
			m.TLS.CAFile = "certs/ca.pem"

			<-ctx.Done()
			if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				p.t.Errorf("got %v, want a timeout: the mirror must not restart", ctx.Err())
			}
			return nil, ctx.Err()
		}, nil)
	})
}

// The source's only node is replaced before the mirror has learned of its successor.
func TestSourceMoves(t *testing.T) {
	run(t, 1, func(p *pair) {
		defer p.serve()()
		file := filepath.Join(t.TempDir(), "berlin")
		require.NoError(t, os.WriteFile(file, []byte(p.from.Address(0)), 0o600))
		require.NoError(t, mirror.Add(p.ctx, p.target, mirror.Stored{Name: "berlin", Nodes: []string{"file:" + file}}))
		time.Sleep(5 * time.Second)

		replacement := p.from.Add()
		p.from.Remove(0)
		require.NoError(t, os.WriteFile(file, []byte(p.from.Address(replacement)), 0o600))
		p.put(p.from.DB(replacement), "a", "1")
		time.Sleep(time.Minute)
		p.wantTarget(map[string]string{"a": "1"})
	})
}
