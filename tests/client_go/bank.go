package main

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"

	"github.com/tikv/client-go/v2/txnkv"
)

// The bank moves money between accounts. Every snapshot must have all accounts, and the same sum.
const (
	accounts       = 24
	openingBalance = 100
)

func account(number int) []byte {
	return []byte(fmt.Sprintf("account/%02d", number))
}

func openBank(ctx context.Context, client *txnkv.Client) error {
	balances := contents{}
	for number := 0; number < accounts; number++ {
		balances[string(account(number))] = []byte(strconv.Itoa(openingBalance))
	}
	return until(ctx, func() (bool, string, error) {
		_, err := optimistic.write(ctx, client, balances)
		return err == nil, fmt.Sprintf("the bank cannot be opened: %v", err), nil
	})
}

// transfer moves money between two accounts. They are often neighbours, so that one region has both.
func transfer(ctx context.Context, txn *txn, rng *rand.Rand) error {
	from, distance := rng.Intn(accounts), 1
	if rng.Intn(2) == 0 {
		distance += rng.Intn(accounts - 1)
	}
	amount := 1 + rng.Intn(10)
	for _, number := range []int{from, (from + distance) % accounts} {
		value, _, err := txn.readForUpdate(ctx, account(number))
		if err != nil {
			return err
		}
		before, err := balance(value)
		if err != nil {
			return err
		}
		amount = -amount
		if err := txn.Set(account(number), []byte(strconv.Itoa(before+amount))); err != nil {
			return err
		}
	}
	return txn.Commit(ctx)
}

// audit reads all accounts of one snapshot by a scan, and by a batch.
func audit(ctx context.Context, txn *txn, _ *rand.Rand) error {
	keys, values, err := drain(txn.Iter(account(0), account(accounts)))
	if err != nil {
		return err
	}
	sum := 0
	for _, value := range values {
		amount, err := balance(value)
		if err != nil {
			return err
		}
		sum += amount
	}
	if len(keys) != accounts || sum != accounts*openingBalance {
		return mismatchf("at %d, %d accounts hold %d: %s", txn.StartTS(), len(keys), sum, values)
	}
	batch, err := txn.BatchGet(ctx, keys)
	if err != nil {
		return err
	}
	for place, key := range keys {
		if !same(batch[string(key)], values[place]) {
			return mismatchf("at %d, %s holds %s in a scan and %s in a batch", txn.StartTS(), key, values[place], batch[string(key)])
		}
	}
	return nil
}

func balance(value []byte) (int, error) {
	amount, err := strconv.Atoi(string(value))
	if err != nil {
		return 0, mismatchf("an account holds %s", show(value))
	}
	return amount, nil
}
