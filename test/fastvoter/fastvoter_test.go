// Package fastvoter contains a test that needs its own process, because it slows down all leaders
// in the process.
package fastvoter

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-metrics"

	"github.com/skiffdb/skiff/skifftest"
)

// pauses is a metrics sink that stalls raft's leader at the end of dispatchLogs. Followers can then
// acknowledge an entry before the leader has finished processing it.
type pauses struct{ metrics.BlackholeSink }

func (*pauses) AddSample(key []string, _ float32) {
	if strings.HasSuffix(strings.Join(key, "."), "leader.dispatchLog") {
		time.Sleep(20 * time.Millisecond)
	}
}

func (p *pauses) AddSampleWithLabels(key []string, value float32, _ []metrics.Label) {
	p.AddSample(key, value)
}

// A node that joins an idle cluster becomes a voter, although it acknowledges its promotion before
// the leader counts it as a voter, and nothing else is written. One of the three members is
// partitioned, so the quorum needs the new voter.
func TestFastVoter(t *testing.T) {
	config := metrics.DefaultConfig("test")
	config.EnableRuntimeMetrics = false
	if _, err := metrics.NewGlobal(config, &pauses{}); err != nil {
		t.Fatal(err)
	}
	c := skifftest.New(t, 3)
	leader := c.WaitLeader()
	far, away := (leader+1)%3, (leader+2)%3
	c.Partition([]int{away}, []int{leader, far})
	c.SetLink(leader, far, skifftest.Link{Delay: 50 * time.Millisecond})
	c.Add()
}
