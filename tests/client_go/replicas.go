package main

import (
	"context"
	"fmt"
	"math"

	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/oracle"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/txnsnapshot"
)

// checkReplicas reads at followers, or with isStale by stale reads at any replica. The harness looks at the metrics
// afterwards.
func checkReplicas(ctx context.Context, endpoints []string, isStale bool) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	defer client.Close()
	cluster := &cluster{client: client, endpoints: endpoints, tune: func(snapshot *txnsnapshot.KVSnapshot) {
		snapshot.SetReplicaRead(kv.ReplicaReadFollower)
		snapshot.SetIsStalenessReadOnly(isStale)
	}}
	// Each style reads just below a commit, and at it. Secondary keys may still be locked then.
	if err := cluster.checkCommits(ctx); err != nil || !isStale {
		return err
	}
	return cluster.checkSafeTimestamp(ctx)
}

// checkSafeTimestamp waits until the timestamp that the stores propose has passed a commit, and reads there.
func (c *cluster) checkSafeTimestamp(ctx context.Context) error {
	values := contents{"safe": []byte("and sound")}
	written, err := optimistic.write(ctx, c.client, values)
	if err != nil {
		return err
	}
	var safe uint64
	if err := until(ctx, func() (bool, string, error) {
		safe = c.client.GetMinSafeTS(oracle.GlobalTxnScope)
		return safe >= written.committed.CommitTS && safe != math.MaxUint64, fmt.Sprint("the safe timestamp is ", safe), nil
	}); err != nil {
		return err
	}
	return c.expectAt(ctx, safe, values)
}
