package main

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

func TestTransactionsCheckTheirSums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := skiffClient{db: skifftest.New(t, 1).DB(0)}
		for _, w := range workloads {
			if w.topic != transacting {
				continue
			}
			s := newSetup(t.Context(), &cluster{members: []client{leader}}, 0, 2)
			op, err := w.prepare(s)
			require.NoError(t, err)
			require.NoError(t, repeatFor(0, op, []*worker{newWorker(0, 0, ""), newWorker(1, 0, "")}).lastError)
			require.NoError(t, s.verify())
			require.NoError(t, leader.put(accountKey(7), []byte("100")))
			if s.verify() == nil {
				t.Errorf("%s: a wrong balance is not noticed", w.name)
			}
			s.close()
		}
	})
}
