package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync/atomic"

	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
	"golang.org/x/sync/errgroup"
)

// How long the locks of a dead client live.
const shortTTLMs = 100

// someWaiters is the line of a store's metrics while requests wait for locks.
var someWaiters = regexp.MustCompile(`(?m)^raftyard_txn_lock_waiters\S* [1-9]`)

// checkWaiting has one transaction wait in the store for the lock of another. The waiter reads the holder's value.
func (c *cluster) checkWaiting(ctx context.Context) error {
	key := []byte("waiting")
	holder, err := c.holding(ctx, key)
	if err != nil {
		return err
	}
	waiter, err := pessimistic.begin(c.client)
	if err != nil {
		return err
	}
	defer waiter.end()
	if _, err := waiter.lock(ctx, key, kv.LockNoWait); !errors.Is(err, tikverr.ErrLockAcquireFailAndNoWaitSet) {
		return fmt.Errorf("a lock that must not wait ends with %v", err)
	}
	if _, err := waiter.lock(ctx, key, 50); !errors.Is(err, tikverr.ErrLockWaitTimeout) {
		return fmt.Errorf("a short wait ends with %v", err)
	}
	// Readers do not wait for a pessimistic lock.
	if err := c.expect(ctx, contents{string(key): nil}); err != nil {
		return err
	}
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error {
		value, _, err := waiter.readForUpdate(ctx, key)
		if err == nil && string(value) != "held" {
			return mismatchf("the waiter reads %s", show(value))
		}
		return err
	})
	work.Go(func() error {
		if err := until(ctx, func() (bool, string, error) { return c.hasWaiters(ctx, key) }); err != nil {
			return err
		}
		if err := holder.Set(key, []byte("held")); err != nil {
			return err
		}
		return holder.Commit(ctx)
	})
	return work.Wait()
}

// holding begins a transaction that has locked a key.
func (c *cluster) holding(ctx context.Context, key []byte) (*txn, error) {
	holder, err := pessimistic.begin(c.client)
	if err != nil {
		return nil, err
	}
	_, _, err = holder.readForUpdate(ctx, key)
	return holder, err
}

// hasWaiters tells whether requests wait at the store that leads a key.
func (c *cluster) hasWaiters(ctx context.Context, key []byte) (bool, string, error) {
	store, err := leaderStore(ctx, c.client.GetPDClient(), key)
	if err != nil {
		return false, "", err
	}
	response, err := http.Get("http://" + store.StatusAddress + "/metrics")
	if err != nil {
		return false, "", err
	}
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	return someWaiters.Match(metrics), "the store counts no waiter", err
}

// checkDeadlock closes a cycle of waits with one key at each store. A transaction must hear of it, and then the others
// go on.
func (c *cluster) checkDeadlock(ctx context.Context) error {
	keys := [][]byte{[]byte("e/cycle"), []byte("m/cycle"), []byte("u/cycle")}
	if err := c.spread(ctx, keys); err != nil {
		return err
	}
	var holders []*txn
	for _, key := range keys {
		holder, err := c.holding(ctx, key)
		if err != nil {
			return err
		}
		holders = append(holders, holder)
	}
	var victims atomic.Int32
	work, ctx := errgroup.WithContext(ctx)
	for number, holder := range holders {
		holder, wanted := holder, keys[(number+1)%len(keys)]
		work.Go(func() error {
			defer holder.end()
			_, _, err := holder.readForUpdate(ctx, wanted)
			var deadlock *tikverr.ErrDeadlock
			if !errors.As(err, &deadlock) {
				return err
			}
			victims.Add(1)
			if !same(deadlock.LockKey, wanted) || len(deadlock.WaitChain) != len(keys) {
				return fmt.Errorf("the wait for %q is told of another cycle: %v", wanted, deadlock)
			}
			return nil
		})
	}
	if err := work.Wait(); err != nil {
		return err
	}
	if victims.Load() != 1 {
		return fmt.Errorf("%d transactions were given up for one cycle", victims.Load())
	}
	return nil
}

// spread has each of some keys led by another store.
func (c *cluster) spread(ctx context.Context, keys [][]byte) error {
	pd := c.client.GetPDClient()
	stores, err := pd.GetAllStores(ctx)
	if err != nil {
		return err
	}
	operators := &operators{address: c.endpoints[0], client: pd}
	for number, key := range keys {
		store := stores[number].Id
		if err := until(ctx, func() (bool, string, error) {
			region, err := pd.GetRegion(ctx, key)
			if err != nil || region.Leader.GetStoreId() == store {
				return true, "", err
			}
			_, why, err := operators.ask(ctx, region.Meta, wish{Name: "transfer-leader", Region: region.Meta.Id, To: store})
			return false, why, err
		}); err != nil {
			return err
		}
	}
	return nil
}

// checkDeadClients leaves transactions at each step of their commits. Readers must find all of their writes, or none.
func (c *cluster) checkDeadClients(ctx context.Context) error {
	for number, death := range []struct {
		name                                 string
		isAsync, commitsPrimary, isCommitted bool
		// Of the three keys, the first is the primary key.
		from, to int
	}{
		{name: "after the prewrite", to: 3},
		{name: "before the prewrite of the primary key", from: 1, to: 3},
		{name: "after the commit of the primary key", to: 3, commitsPrimary: true, isCommitted: true},
		{name: "after an async prewrite", isAsync: true, to: 3, isCommitted: true},
		{name: "within an async prewrite", isAsync: true, to: 2},
	} {
		keys := family(fmt.Sprint("dead", number)).keys(3)
		written, absent := contents{}, contents{}
		for _, key := range keys {
			written[string(key)], absent[string(key)] = filler(400, number), nil
		}
		committer, err := c.committer(written)
		if err != nil {
			return err
		}
		if death.isAsync {
			committer.SetUseAsyncCommit()
		}
		if err := committer.PrewriteMutations(ctx, committer.MutationsOfKeys(keys[death.from:death.to])); err != nil {
			return fmt.Errorf("%s: %w", death.name, err)
		}
		if death.commitsPrimary {
			now, err := c.client.GetTimestamp(ctx)
			if err != nil {
				return err
			}
			committer.SetCommitTS(now)
			if err := committer.CommitMutations(ctx); err != nil {
				return fmt.Errorf("%s: %w", death.name, err)
			}
		}
		if !death.isCommitted {
			written = absent
		}
		if err := c.expectAndReplace(ctx, written); err != nil {
			return fmt.Errorf("%s: %w", death.name, err)
		}
	}
	return c.checkDeadHolder(ctx)
}

// committer prepares a commit whose steps are taken one by one.
func (c *cluster) committer(values contents) (transaction.CommitterProbe, error) {
	txn, err := optimistic.begin(c.client)
	if err == nil {
		err = txn.buffer(values)
	}
	if err != nil {
		return transaction.CommitterProbe{}, err
	}
	committer, err := transaction.TxnProbe{KVTxn: txn.KVTxn}.NewCommitter(1)
	if err == nil {
		committer.SetLockTTL(shortTTLMs)
	}
	return committer, err
}

// checkDeadHolder leaves a pessimistic lock without heartbeats.
func (c *cluster) checkDeadHolder(ctx context.Context) error {
	usual := atomic.SwapUint64(&transaction.ManagedLockTTL, shortTTLMs)
	holder, err := c.holding(ctx, []byte("held"))
	atomic.StoreUint64(&transaction.ManagedLockTTL, usual)
	if err != nil {
		return err
	}
	transaction.TxnProbe{KVTxn: holder.KVTxn}.GetCommitter().CloseTTLManager()
	return c.expectAndReplace(ctx, contents{"held": nil})
}

// expectAndReplace reads keys, and writes them. A reader may pass a lock that lives, but a writer must see it gone.
func (c *cluster) expectAndReplace(ctx context.Context, values contents) error {
	if err := c.expect(ctx, values); err != nil {
		return err
	}
	replaced := contents{}
	for key := range values {
		replaced[key] = []byte("replaced")
	}
	writer, err := pessimistic.write(ctx, c.client, replaced)
	if err != nil {
		return err
	}
	return c.expectAt(ctx, writer.committed.CommitTS-1, values)
}
