package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// doubtingClient returns a client that has just given up a command at its leader. sentBefore is a
// time before that, and sentAfter one after it.
func doubtingClient(t *testing.T) (c *Client, sentBefore, sentAfter time.Time) {
	c = &Client{nodes: []string{"leader", "follower"}, leader: "leader", refresh: make(chan struct{}, 1)}
	sentBefore = time.Now()
	time.Sleep(time.Second)
	if !c.staysWithLeader("leader", sentBefore) || len(c.refresh) != 1 {
		t.Fatal("after one abandoned command, the client must stay with the leader, and ask it for the members")
	}
	time.Sleep(time.Second)
	return c, sentBefore, time.Now()
}

func TestStaysWithLeader(t *testing.T) {
	answers := func(node, leader string) func(*Client) {
		return func(c *Client) { c.updateMembers(protocol.ClusterView{Node: node, Leader: leader}) }
	}
	for _, test := range []struct {
		name      string
		meanwhile func(*Client)
		target    string
		sentLater bool
		want      bool
	}{
		{"a command that was in flight too", func(*Client) {}, "leader", false, true},
		{"a later command, without a reply in between", func(*Client) {}, "leader", true, false},
		{"a later command, after the reply to a write", func(c *Client) { c.setLeader("leader") }, "leader", true, true},
		{"a later command, after the leader's member list", answers("leader", "leader"), "leader", true, true},
		{"a later command, after a follower's member list", answers("follower", "leader"), "leader", true, false},
		{"the leader names a successor", answers("leader", "follower"), "leader", false, false},
		{"a command to a follower", func(*Client) {}, "follower", false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, sentAt, later := doubtingClient(t)
			if test.sentLater {
				sentAt = later
			}
			test.meanwhile(c)
			if got := c.staysWithLeader(test.target, sentAt); got != test.want {
				t.Errorf("%s: got %v, want %v", test.name, got, test.want)
			}
		})
	}
}
