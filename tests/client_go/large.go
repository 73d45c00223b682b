package main

import (
	"context"
	"fmt"
	"time"

	"github.com/tikv/client-go/v2/txnkv"
)

const (
	largeKeys       = 100_000
	largeValueBytes = 1000
)

// checkLarge commits 100 MB in one transaction, with keys all over the alphabet, and reads them back.
func checkLarge(ctx context.Context, endpoints []string) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	defer client.Close()
	values := contents{}
	for number, key := range family("large").keys(largeKeys) {
		values[string(key)] = filler(largeValueBytes, number)
	}
	began := time.Now()
	txn, err := optimistic.write(ctx, client, values)
	if err != nil {
		return err
	}
	fmt.Printf("%d MB were committed in %.1f s\n", largeKeys*largeValueBytes/1_000_000, time.Since(began).Seconds())
	at := txn.committed.CommitTS
	if err := values.between(nil, nil).equal(drain(client.GetSnapshot(at).Iter(nil, nil))); err != nil {
		return fmt.Errorf("at the commit: %w", err)
	}
	if err := (pairs{}).equal(drain(client.GetSnapshot(at-1).Iter(nil, nil))); err != nil {
		return fmt.Errorf("before the commit: %w", err)
	}
	return nil
}
