package rpc

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

func TestPortRemembersCalls(t *testing.T) {
	const self, caller = "/ip4/10.0.0.1/tcp/9163", "/ip4/10.0.0.2/tcp/9163"
	callOf := func(group string) wire.Preface {
		to := address.WithGroup(self, group)
		return wire.Preface{Kind: wire.KindRaft, ClusterID: wire.ClusterID{1}, From: caller, To: to}
	}

	for _, test := range []struct {
		name       string
		change     func(*wire.Preface)
		then       func(*Port)
		remembered bool
		listensNow bool // the time of listening begins anew
	}{
		{name: "a member's call", remembered: true},
		{name: "a request", change: func(p *wire.Preface) { p.Kind = wire.KindRPC }},
		{name: "a cluster without an ID", change: func(p *wire.Preface) { p.ClusterID = wire.ClusterID{} }},
		{
			name:   "another address",
			change: func(p *wire.Preface) { p.To = address.WithGroup("/dns4/old/tcp/9163", "a") },
		},
		{name: "another group", change: func(p *wire.Preface) { *p = callOf("b") }},
		{name: "an old call", then: func(*Port) { time.Sleep(2 * callLifetime) }},
		{name: "a node has stopped", then: func(p *Port) { p.Remove("a") }, listensNow: true},
		{name: "too many groups", listensNow: true, then: func(p *Port) {
			for i := range 3 * maxIdleGroups {
				p.recordCall(callOf(fmt.Sprint("g", i)))
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				port := NewPort(PortConfig{Address: self, Shared: true})
				call := callOf("a")
				if test.change != nil {
					test.change(&call)
				}
				port.recordCall(call)
				if test.then != nil {
					test.then(port)
				}

				got := (&Endpoint{port: port, group: "a"}).Listening()
				if (got.Caller == caller) != test.remembered || got.Since.Equal(time.Now()) != test.listensNow {
					t.Errorf("got %+v, want the caller: %v, and a new start: %v", got, test.remembered, test.listensNow)
				}
				if n := len(port.idleGroups); n > maxIdleGroups {
					t.Errorf("the port has %d records, want at most %d", n, maxIdleGroups)
				}
			})
		})
	}
}
