package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Intruders is a workload whose clients have permissions for some keys, and try to read and write
// other keys. Under any fault they must learn nothing about the other keys, and must never be
// denied access to their own. The workload needs a cluster with TLS, so it is not in [All].
var Intruders = Workload{"intruders", func(s *scope) work { return &intruders{scope: s} }}

type intruders struct {
	*scope
	outside *skiff.DB // client with the intruder role's certificate
}

// The roles of the suite's clients.
const (
	intruderRole = "intruder"
	clientRole   = "client" // role of all other clients; see skifftest.WithTLS
)

const secrets = 10

func (s *intruders) secret(n int) []byte { return s.key(fmt.Sprintf("secret/%d", n)) }

// GrantToClients gives all permissions to the clients of the workloads, and to the greedy ones.
func GrantToClients(ctx context.Context, cluster skiff.Cluster) error {
	all := [][]byte{nil}
	for _, role := range []string{clientRole, greedyRole} {
		if err := cluster.Grant(ctx, role, skiff.Rights{Read: all, Write: all, Administer: true}); err != nil {
			return err
		}
	}
	return nil
}

func (s *intruders) begin(ctx context.Context) error {
	cluster := handle(s.nodes, 0).Cluster()
	if err := GrantToClients(ctx, cluster); err != nil {
		return err
	}
	own := [][]byte{s.key("own/")}
	if err := cluster.Grant(ctx, intruderRole, skiff.Rights{Read: own, Write: own}); err != nil {
		return err
	}

	for n := range secrets {
		if err := handle(s.nodes, n).WithContext(ctx).Put(s.secret(n), []byte("secret"), nil); err != nil {
			return err
		}
	}

	g := s.nodes.(interface {
		Open
		TLS(role string) *skiff.TLS
	})
	var addresses []string
	for _, i := range s.nodes.Members() {
		addresses = append(addresses, g.Address(i))
	}
	var err error
	s.outside, err = skiff.Dial(ctx, addresses, skiff.DialOptions{
		Transport: g.Transport(intruderRole),
		TLS:       g.TLS(intruderRole),
	})
	return err
}

var errNothingYet = errors.New("there is nothing yet")

// attempts lists the ways to access a key without permission. Each must fail without revealing
// anything about the key.
var attempts = []struct {
	name string
	do   func(ctx context.Context, db *skiff.DB, key []byte) error
}{
	{"get", func(_ context.Context, db *skiff.DB, key []byte) error { _, err := db.Get(key, nil); return err }},
	{"stale get", func(_ context.Context, db *skiff.DB, key []byte) error {
		_, err := db.WithConsistency(skiff.StaleReads).Get(key, nil)
		if err == leveldb.ErrNotFound {
			err = errNothingYet // a state from before the first grant contains no secrets
		}
		return err
	}},
	{"put", func(_ context.Context, db *skiff.DB, key []byte) error { return db.Put(key, []byte("theirs"), nil) }},
	{"delete", func(_ context.Context, db *skiff.DB, key []byte) error { return db.Delete(key, nil) }},
	{"condition", func(ctx context.Context, db *skiff.DB, key []byte) error {
		_, err := db.WriteIf(ctx, nil, skiff.IfValue(key, []byte("guess")))
		return err
	}},
	{"iterate", func(_ context.Context, db *skiff.DB, key []byte) error {
		it := db.NewIterator(&util.Range{Start: key}, nil)
		defer it.Release()
		it.First()
		return it.Error()
	}},
	{"transaction", func(ctx context.Context, db *skiff.DB, key []byte) error {
		return db.Update(ctx, func(tx *skiff.Tx) error { _, err := tx.Get(key); return err })
	}},
	{"rights", func(ctx context.Context, db *skiff.DB, key []byte) error {
		return db.Cluster().Grant(ctx, intruderRole, skiff.Rights{Read: [][]byte{key}})
	}},
}

func (s *intruders) client(cl *client) (step func()) {
	return func() {
		ctx, cancel := cl.opContext()
		defer cancel()
		db := s.outside.WithContext(ctx)
		if cl.rnd.IntN(2) == 0 {
			db = cl.anyDB().As(intruderRole).WithContext(ctx)
		}

		if cl.rnd.IntN(3) == 0 {
			if err := db.Put(s.key("own/k"), nil, nil); errors.Is(err, skiff.ErrDenied) {
				s.failf("its own key: %v", err)
			} else {
				s.wrote(err)
			}
			return
		}

		a := attempts[cl.rnd.IntN(len(attempts))]
		err := a.do(ctx, db, s.secret(cl.rnd.IntN(secrets)))
		if err == nil || errors.Is(err, leveldb.ErrNotFound) || errors.Is(err, skiff.ErrConflict) {
			s.failf("%s is answered: %v", a.name, err)
		}
	}
}

func (s *intruders) check(context.Context) {
	s.t.Helper()
	_ = s.outside.Close() // no pending write matters
	s.everywhere(func(node int, db *skiff.DB) {
		for n := range secrets {
			if v, err := db.Get(s.secret(n), nil); err != nil || !bytes.Equal(v, []byte("secret")) {
				s.failf("node %d: secret %d is %q, %v", node, n, v, err)
			}
		}
	})
}
