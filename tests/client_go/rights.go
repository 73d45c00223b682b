package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
)

// The user "shop" may read and write the prefix "own/". The cluster has the keys of owned, and theirKey.
var (
	owned            = contents{"own/a": []byte("first"), "own/x": []byte("first")}
	ownStart, ownEnd = []byte("own/"), []byte("own0")
	theirKey         = []byte("theirs/a")
	theirEnd         = []byte("theirs0")
	mixedKeys        = [][]byte{[]byte("own/x"), theirKey}
)

// denials has the error of each request beyond the user's rights.
type denials map[string]error

func (d denials) check() error {
	var faults []string
	for request, err := range d {
		if refused(err, "permission denied") != nil || refused(err, "shop") != nil {
			faults = append(faults, fmt.Sprintf("%s ends with %v", request, err))
		}
	}
	if len(faults) > 0 {
		return fmt.Errorf("no refusal names the user:\n%s", strings.Join(faults, "\n"))
	}
	return nil
}

// checkRawRights wants an error for each raw request beyond the prefix.
func checkRawRights(ctx context.Context, endpoints []string) error {
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	value, errs := []byte("changed"), denials{}
	_, errs["a get"] = client.Get(ctx, theirKey)
	_, errs["a batch get"] = client.BatchGet(ctx, mixedKeys)
	_, errs["a get of a TTL"] = client.GetKeyTTL(ctx, theirKey)
	_, _, errs["a scan"] = client.Scan(ctx, theirKey, theirEnd, 10)
	_, _, errs["a scan without an end"] = client.Scan(ctx, ownStart, nil, 10)
	_, _, errs["a reverse scan"] = client.ReverseScan(ctx, theirEnd, ownStart, 10)
	_, errs["a checksum"] = client.Checksum(ctx, theirKey, theirEnd)
	errs["a put"] = client.Put(ctx, theirKey, value)
	errs["a batch put"] = client.BatchPut(ctx, mixedKeys, [][]byte{value, value})
	errs["a delete"] = client.Delete(ctx, theirKey)
	errs["a batch delete"] = client.BatchDelete(ctx, mixedKeys)
	errs["a range delete"] = client.DeleteRange(ctx, theirKey, theirEnd)
	_, _, errs["a compare-and-swap"] = client.CompareAndSwap(ctx, theirKey, nil, value)
	if err := errs.check(); err != nil {
		return err
	}
	if err := owned.scans(ctx, client, ownStart, ownEnd, 10); err != nil {
		return err
	}
	return client.Put(ctx, ownStart, value)
}

// checkRights does the same for transactions.
func checkRights(ctx context.Context, endpoints []string) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	defer client.Close()
	// First, because the audit only counts a caller's later refusals.
	wanted, err := commitWithoutSplit(ctx, client)
	if err != nil {
		return fmt.Errorf("a large commit: %w", err)
	}
	value, errs := []byte("changed"), denials{}
	for _, style := range styles {
		key := "own/b/" + style.String()
		if _, err := style.write(ctx, client, contents{key: value}); err != nil {
			return fmt.Errorf("%v: %w", style, err)
		}
		wanted[key] = value
		_, errs[style.String()] = style.write(ctx, client, contents{key + " half": value, string(theirKey): value})
	}
	now, err := client.GetTimestamp(ctx)
	if err != nil {
		return err
	}
	snapshot := client.GetSnapshot(now)
	_, errs["a get"] = snapshot.Get(ctx, theirKey)
	_, errs["a batch get"] = snapshot.BatchGet(ctx, mixedKeys)
	_, _, errs["a scan"] = drain(snapshot.Iter(theirKey, theirEnd))
	_, _, errs["a scan without an end"] = drain(snapshot.Iter(ownStart, nil))
	_, _, errs["a reverse scan"] = drain(snapshot.IterReverse(theirEnd))
	_, errs["a range delete"] = client.DeleteRange(ctx, theirKey, theirEnd, 1)
	if err := errs.check(); err != nil {
		return err
	}
	return wanted.between(nil, nil).equal(drain(snapshot.Iter(ownStart, ownEnd)))
}

// commitWithoutSplit commits so much that the client asks for a split, which only root may. It gives all own pairs.
func commitWithoutSplit(ctx context.Context, client *txnkv.Client) (contents, error) {
	// The defaults are 100,000 keys and 32 MiB.
	transaction.ConfigProbe{}.StorePreSplitDetectThreshold(1000)
	transaction.ConfigProbe{}.StorePreSplitSizeThreshold(64 << 10)
	values := contents{}
	for number := 0; number < 2000; number++ {
		values[fmt.Sprintf("own/n/%04d", number)] = filler(100, number)
	}
	_, err := optimistic.write(ctx, client, values)
	for key, value := range owned {
		values[key] = value
	}
	return values, err
}
