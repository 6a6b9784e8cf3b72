package memnet

import (
	"sync"
	"time"
)

// deadlineCond is a condition variable with a deadline. Each connection has one for its readers and
// one for its writers. Its lock is Network.mu.
type deadlineCond struct {
	sync.Cond
	deadline time.Time
	alarm    *time.Timer // wakes all waiters; nil before the first wait with a deadline
	alarmAt  time.Time   // when alarm fires; zero after it has fired
}

// wait returns when something may have changed, or when the deadline expires.
func (s *deadlineCond) wait() {
	switch {
	case s.deadline.IsZero() || s.deadline.Equal(s.alarmAt):
	case s.alarm == nil:
		s.alarm = time.AfterFunc(time.Until(s.deadline), s.onDeadline)
	default:
		s.alarm.Reset(time.Until(s.deadline))
	}
	s.alarmAt = s.deadline
	s.Wait()
}

// onDeadline wakes all waiters. It is called without the lock.
func (s *deadlineCond) onDeadline() {
	s.L.Lock()
	defer s.L.Unlock()
	s.alarmAt = time.Time{}
	s.Broadcast()
}

func (s *deadlineCond) expired() bool {
	return !s.deadline.IsZero() && !time.Now().Before(s.deadline)
}

// setDeadline is called without the lock.
func (s *deadlineCond) setDeadline(t time.Time) {
	s.L.Lock()
	defer s.L.Unlock()
	s.deadline = t
	s.Broadcast()
}

// close wakes all waiters and stops the alarm. There must be no waits afterwards.
func (s *deadlineCond) close() {
	s.Broadcast()
	if s.alarm != nil {
		s.alarm.Stop()
	}
}
