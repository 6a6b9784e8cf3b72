package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/util"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/skiffdb/skiff"
)

const (
	accounts      = 10_000
	accountPrefix = "account-"
	settingKey    = "setting"
	settingPeriod = 1000 // transactions between two changes of the setting
)

// transactor is a client that supports serializable transactions.
type transactor interface {
	client
	// update commits fn, and repeats it after a conflict.
	update(ctx context.Context, fn func(transaction) error) error
	// values returns the values of all keys with a prefix, from one snapshot.
	values(ctx context.Context, prefix string) ([]string, error)
}

// transaction is the part of skiff.Tx that the workloads use.
type transaction interface {
	Get(key []byte) ([]byte, error)
	Put(key, value []byte) error
}

// ledger has accounts that start at 0, and knows what their sum must be.
type ledger struct {
	ctx       context.Context
	leader    transactor
	calls     atomic.Int64
	committed atomic.Int64 // the sum of the successful transactions
	uncertain atomic.Int64 // that of the failed ones, which may have been applied
}

// onLedger prepares callers at the leader. The case fails if it ends with a wrong sum.
func onLedger(do func(*ledger, *worker) error) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		leader, ok := theLeader(s)[0].(transactor)
		if !ok {
			return nil, errUnsupported
		}

		l := &ledger{ctx: s.ctx, leader: leader}
		if err := l.reset(); err != nil {
			return nil, err
		}
		s.verify = l.verify
		return func(w *worker) error { return do(l, w) }, nil
	}
}

func accountKey(i int) []byte { return fmt.Appendf(nil, "%s%08d", accountPrefix, i) }

func (l *ledger) reset() error {
	all := [][]byte{[]byte(settingKey)}
	for i := range accounts {
		all = append(all, accountKey(i))
	}

	for keys := range slices.Chunk(all, batched) {
		if err := l.leader.batch(keys, slices.Repeat([][]byte{[]byte("0")}, len(keys))); err != nil {
			return err
		}
	}
	return nil
}

// update runs a transaction that raises the sum by growth.
func (l *ledger) update(growth int64, fn func(transaction) error) error {
	if err := l.leader.update(l.ctx, fn); err != nil {
		l.uncertain.Add(growth)
		return err
	}
	l.committed.Add(growth)
	return nil
}

func (l *ledger) verify() error {
	balances, err := l.leader.values(l.ctx, accountPrefix)
	if err != nil {
		return err
	}

	var sum int64
	for _, text := range balances {
		balance, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return err
		}
		sum += balance
	}

	if want := l.committed.Load(); len(balances) != accounts || sum < want || sum > want+l.uncertain.Load() {
		return fmt.Errorf("%d accounts have the sum %d, want %d with the sum %d", len(balances), sum, accounts, want)
	}
	return nil
}

func deposit(tx transaction, account, amount int) error {
	key := accountKey(account)
	text, err := tx.Get(key)
	if err != nil {
		return err
	}
	balance, err := strconv.Atoi(string(text))
	if err != nil {
		return err
	}
	return tx.Put(key, []byte(strconv.Itoa(balance+amount)))
}

// transferBetween moves 1 between two different accounts that pick chooses.
func transferBetween(pick func(*rand.Rand) int) func(*ledger, *worker) error {
	return func(l *ledger, w *worker) error {
		from, to := pick(w.rand), pick(w.rand)
		for from == to {
			to = pick(w.rand)
		}
		return l.update(0, func(tx transaction) error { return errors.Join(deposit(tx, from, -1), deposit(tx, to, 1)) })
	}
}

func uniformAccount(r *rand.Rand) int { return r.IntN(accounts) }

func incrementHotKey(l *ledger, _ *worker) error {
	return l.update(1, func(tx transaction) error { return deposit(tx, 0, 1) })
}

// incrementWithSetting reads a key that all callers share, and increments the caller's own account.
func incrementWithSetting(l *ledger, w *worker) error {
	if n := l.calls.Add(1); n%settingPeriod == 0 {
		if err := l.leader.put([]byte(settingKey), fmt.Append(nil, n)); err != nil {
			return err
		}
	}

	return l.update(1, func(tx transaction) error {
		_, err := tx.Get([]byte(settingKey))
		return errors.Join(err, deposit(tx, w.id, 1))
	})
}

func (c skiffClient) update(ctx context.Context, fn func(transaction) error) error {
	return c.db.Update(ctx, func(tx *skiff.Tx) error { return fn(tx) })
}

func (c skiffClient) values(ctx context.Context, prefix string) (all []string, _ error) {
	it := c.db.WithContext(ctx).NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	for it.Next() {
		all = append(all, string(it.Value()))
	}
	return all, it.Error()
}

// update uses etcd's software transactional memory (STM), with its default isolation.
func (c *etcdClient) update(ctx context.Context, fn func(transaction) error) error {
	_, err := concurrency.NewSTM(
		c.conn(),
		func(s concurrency.STM) error { return fn(etcdTransaction{s}) },
		concurrency.WithAbortContext(ctx),
	)
	return err
}

func (c *etcdClient) values(ctx context.Context, prefix string) (all []string, _ error) {
	r, err := c.conn().Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	for _, kv := range r.Kvs {
		all = append(all, string(kv.Value))
	}
	return all, nil
}

// etcdTransaction returns no errors, because the STM aborts its function instead.
type etcdTransaction struct{ stm concurrency.STM }

func (t etcdTransaction) Get(key []byte) ([]byte, error) { return []byte(t.stm.Get(string(key))), nil }

func (t etcdTransaction) Put(key, value []byte) error {
	t.stm.Put(string(key), string(value))
	return nil
}
