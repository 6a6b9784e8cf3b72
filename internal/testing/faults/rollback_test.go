package faults_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Two of three nodes are rolled back, and then accept writes. The third node returns with a longer
// log and later terms. The two nodes that have accepted writes remain the cluster, and the third
// node stops.
func TestThirdReturnsToTwoOlderCopies(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	rounds := 2
	switch {
	case testmode.Deep():
		rounds = 100
	case testmode.Full():
		rounds = 4
	}
	for round := range rounds {
		for name, down := range map[string]bool{"with a leader": false, "while the leader is down": true} {
			if !t.Run(fmt.Sprint(name, " ", round), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { thirdReturns(t, round, down) })
			}) {
				return // skip the remaining rounds, which may be hundreds
			}
		}
	}
}

func thirdReturns(t *testing.T, round int, down bool) {
	c := skifftest.New(t, 3)
	c.SetLinks(skifftest.Link{Delay: 100 * time.Microsecond, Jitter: time.Duration(round%7) * time.Millisecond})
	write := func(key string) {
		t.Helper()
		require.NoError(t, c.Client().Put([]byte(key), nil, nil))
	}
	stop := func() {
		for i := range 3 {
			c.Stop(i)
		}
	}

	write("old")
	stop()
	c.CopyDisk(0)
	c.CopyDisk(1)
	for i := range 3 {
		c.Restart(i)
	}

	for i := range 50 {
		write(fmt.Sprint("new", i))
	}
	for range 1 + round%4 {
		c.Transfer((c.Leader() + 1) % 3)
		c.WaitReady()
	}

	stop()
	for i := range 2 {
		c.PutBackDisk(i)
		c.Restart(i)
	}
	write("since")

	leader := c.Leader()
	if down {
		time.Sleep(time.Second) // until both have applied it
		c.Kill(leader)
	}
	term := c.Node(1 - leader).Stats().Term

	c.Restart(2)
	time.Sleep(time.Second)
	if down {
		c.Restart(leader)
		time.Sleep(time.Second)
	} else if now := c.Node(leader).Stats().Term; now != term {
		t.Errorf("the third one has deposed the leader: the term was %d, and is %d", term, now)
	}

	write("the third one is back")
	for _, key := range []string{"old", "since"} {
		if _, err := c.Client().Get([]byte(key), nil); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
}
