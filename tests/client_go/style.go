package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
)

// protocol is a way to commit, by the client's name for it.
type protocol string

const (
	twoPhase    protocol = "2pc"
	asyncCommit protocol = "async_commit"
	onePhase    protocol = "1pc"
)

// style says how a transaction locks, and which is the fastest protocol that may commit it.
type style struct {
	isPessimistic bool
	protocol      protocol
}

var (
	optimistic  = style{false, twoPhase}
	pessimistic = style{true, twoPhase}
	styles      = []style{optimistic, {false, asyncCommit}, {false, onePhase}, pessimistic, {true, asyncCommit}, {true, onePhase}}
)

func (s style) String() string {
	if s.isPessimistic {
		return "pessimistic " + string(s.protocol)
	}
	return "optimistic " + string(s.protocol)
}

// txn is a transaction that remembers how it was committed.
type txn struct {
	*transaction.KVTxn
	client    *txnkv.Client
	committed transaction.TxnInfo
}

func (s style) begin(client *txnkv.Client) (*txn, error) {
	inner, err := client.Begin()
	if err != nil {
		return nil, fmt.Errorf("begin: %w", err)
	}
	inner.SetPessimistic(s.isPessimistic)
	inner.SetEnableAsyncCommit(s.protocol != twoPhase)
	inner.SetEnable1PC(s.protocol == onePhase)
	begun := &txn{KVTxn: inner, client: client}
	inner.SetCommitCallback(func(info string, _ error) {
		if err := json.Unmarshal([]byte(info), &begun.committed); err != nil {
			panic(fmt.Sprintf("the client describes a commit as %q: %v", info, err))
		}
	})
	return begun, nil
}

// write commits values in one transaction. A nil value deletes its key.
func (s style) write(ctx context.Context, client *txnkv.Client, values contents) (*txn, error) {
	txn, err := s.begin(client)
	if err != nil {
		return nil, err
	}
	if s.isPessimistic {
		for _, key := range values.keys() {
			if _, _, err := txn.readForUpdate(ctx, key); err != nil {
				return nil, err
			}
		}
	}
	if err := txn.buffer(values); err != nil {
		return nil, err
	}
	return txn, txn.Commit(ctx)
}

// buffer notes values for the commit. A nil value deletes its key.
func (t *txn) buffer(values contents) error {
	for key, value := range values {
		var err error
		if value == nil {
			err = t.Delete([]byte(key))
		} else {
			err = t.Set([]byte(key), value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// read gives a key's value in the transaction's snapshot, or nil.
func (t *txn) read(ctx context.Context, key []byte) ([]byte, error) {
	value, err := t.Get(ctx, key)
	if tikverr.IsErrNotFound(err) {
		return nil, nil
	}
	return value, err
}

// readForUpdate gives the value that the transaction may replace, and the timestamp of that read. A pessimistic
// transaction waits for the key's lock, and reads the newest value.
func (t *txn) readForUpdate(ctx context.Context, key []byte) ([]byte, uint64, error) {
	if !t.IsPessimistic() {
		value, err := t.read(ctx, key)
		return value, t.StartTS(), err
	}
	for {
		lock, err := t.lock(ctx, key, kv.LockAlwaysWait)
		if err == nil {
			return lock.Values[string(key)].Value, lock.ForUpdateTS, nil
		}
		if !tikverr.IsErrWriteConflict(err) {
			return nil, 0, err
		}
	}
}

// lock tries once to lock a key at a fresh timestamp.
func (t *txn) lock(ctx context.Context, key []byte, waitMs int64) (*kv.LockCtx, error) {
	now, err := t.client.GetTimestamp(ctx)
	if err != nil {
		return nil, err
	}
	lock := kv.NewLockCtx(now, waitMs, time.Now())
	lock.InitReturnValues(1)
	return lock, t.LockKeys(ctx, lock, key)
}

// end rolls the transaction back unless it has ended.
func (t *txn) end() {
	if t.Valid() {
		// Locks that stay expire.
		_ = t.Rollback()
	}
}

// iterator is a scan of the client.
type iterator interface {
	Valid() bool
	Key() []byte
	Value() []byte
	Next() error
	Close()
}

// drain gives all pairs of a scan, in its order.
func drain(scan iterator, err error) (keys, values [][]byte, _ error) {
	if err != nil {
		return nil, nil, err
	}
	defer scan.Close()
	for scan.Valid() {
		keys, values = append(keys, scan.Key()), append(values, scan.Value())
		if err := scan.Next(); err != nil {
			return nil, nil, err
		}
	}
	return keys, values, nil
}
