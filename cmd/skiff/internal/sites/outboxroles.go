package sites

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

const (
	// roleRecheckInterval is the age at which the cluster's answer about a role is renewed.
	roleRecheckInterval = 30 * time.Second
	// roleCheckTimeout bounds one check, which includes a dial over a slow link.
	roleCheckTimeout = 10 * time.Second
	// roleRecheckWait bounds how long a role that was allowed waits for the new answer.
	roleRecheckWait = time.Second
)

// posterRoles decides which roles may post to an outbox. It keeps the cluster's last answer for each
// role, because an outbox must accept events while the cluster is unreachable. Only the CA can add
// to the roles. It is safe for concurrent use.
type posterRoles struct {
	ask    func(ctx context.Context, role string) error // nil or ErrDenied, unless the check fails
	ctx    context.Context
	cancel context.CancelFunc
	checks sync.WaitGroup

	mu      sync.Mutex
	answers map[string]*roleAnswer
}

// roleAnswer is what is known about one role.
type roleAnswer struct {
	allowed bool
	err     error         // why it is not allowed
	asked   time.Time     // when the latest check began
	running chan struct{} // closed at the end of the running check; nil if there is none
}

func newPosterRoles(ask func(ctx context.Context, role string) error) *posterRoles {
	ctx, cancel := context.WithCancel(context.Background())
	return &posterRoles{ask: ask, ctx: ctx, cancel: cancel, answers: map[string]*roleAnswer{}}
}

// close cancels the running checks, and waits for them.
func (p *posterRoles) close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.checks.Wait()
}

// check returns nil if the role may post. Any error but ErrDenied means that it is unknown.
func (p *posterRoles) check(role string) error {
	answer, running, patience := p.renew(role)
	if running != nil {
		select {
		case <-running:
		case <-time.After(patience):
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if answer.allowed {
		return nil
	}
	return answer.err
}

// renew starts a check unless one is running, or the role was allowed recently. It returns the
// running check, if any, and how long to wait for it.
func (p *posterRoles) renew(role string) (_ *roleAnswer, running <-chan struct{}, patience time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.answers[role]
	if a == nil {
		a = &roleAnswer{err: fmt.Errorf("cannot check role %q: the cluster has not answered", role)}
		p.answers[role] = a
	}

	isFresh := a.allowed && time.Since(a.asked) < roleRecheckInterval
	if a.running == nil && !isFresh && p.ctx.Err() == nil {
		a.asked = time.Now()
		a.running = make(chan struct{})
		p.checks.Go(func() { p.run(role, a) })
	}

	if a.allowed {
		return a, a.running, roleRecheckWait - time.Since(a.asked)
	}
	return a, a.running, roleCheckTimeout
}

// run asks the cluster about a role, and records the answer. A failed check changes no permission.
func (p *posterRoles) run(role string, a *roleAnswer) {
	ctx, cancel := context.WithTimeout(p.ctx, roleCheckTimeout)
	defer cancel()
	err := p.ask(ctx, role)

	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil || errors.Is(err, skiff.ErrDenied) {
		a.allowed = err == nil
		a.err = err
	} else {
		a.err = fmt.Errorf("cannot check role %q: %w", role, err)
	}
	close(a.running)
	a.running = nil
}

// mayWritePrefix returns ErrDenied unless a role may write all keys with a prefix. Only an admin may
// list the roles, so it deletes a key that never exists, under the same permission.
func mayWritePrefix(ctx context.Context, db *skiff.DB, role string, prefix []byte) error {
	probe := db.Extension("user/outbox-check").WithContext(ctx)
	err := probe.As(role).Delete(prefix, nil)
	if !errors.Is(err, skiff.ErrDenied) {
		return err
	}

	// As also needs the permission of db.
	if ownErr := probe.Delete(prefix, nil); ownErr != nil {
		return outboxFailure(ownErr)
	}
	return err
}

// outboxFailure returns an error with only the text of err. A denial of the outbox itself stops its
// delivery as an outage does, and must not pass for an answer about a client's role.
func outboxFailure(err error) error { return errors.New(err.Error()) }
