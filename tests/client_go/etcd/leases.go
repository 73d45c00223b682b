package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// The value of each key below this prefix names its lease.
	leasedPrefix, leasedEnd = "leased/", "leased0"
	// The value of a key that a plain put has taken from its lease.
	freed = "freed"
	// All keys must have gone so long after the load. A server that begins to reap counts each lease from its start.
	expiryPatience = time.Minute
)

// tenants put keys with leases. Each lease is revoked, or left to expire.
type tenants struct {
	lock sync.Mutex
	// For each revoked lease, by its name: the revision of a read that began after the answer of the revoke.
	revoked   map[string]int64
	abandoned int
}

func leaseName(id clientv3.LeaseID) string { return fmt.Sprintf("%x", id) }

// worker sends each request of a lease to any server.
func (t *tenants) worker(servers clients) worker {
	return func(ctx context.Context, rng *rand.Rand) bool {
		ctx, cancel := context.WithTimeout(ctx, 2*patience)
		defer cancel()
		lease, err := servers.any(rng).Grant(ctx, sessionSeconds)
		if err != nil {
			return false
		}
		name := leaseName(lease.ID)
		put := func(client *clientv3.Client, key string) error {
			_, err := client.Put(ctx, leasedPrefix+key, name, clientv3.WithLease(lease.ID))
			return err
		}
		// The shared key moves from lease to lease.
		key := []string{name + "/own", name + "/own", "shared"}[rng.Intn(3)]
		if put(servers.any(rng), key) != nil {
			return false
		}
		if key != "shared" && rng.Intn(4) == 0 {
			if _, err := servers.any(rng).Put(ctx, leasedPrefix+key, freed); err != nil {
				return false
			}
		}
		if rng.Intn(3) == 0 {
			t.lock.Lock()
			defer t.lock.Unlock()
			t.abandoned++
			return true
		}
		// This put races the revoke, and may lose.
		raced, racer := make(chan error), servers.any(rng)
		go func() { raced <- put(racer, name+"/late") }()
		defer func() { <-raced }()
		time.Sleep(time.Duration(rng.Intn(5000)) * time.Microsecond)
		if _, err := servers.any(rng).Revoke(ctx, lease.ID); err != nil {
			return false
		}
		after, err := servers.any(rng).Get(ctx, endKey)
		if err != nil {
			return false
		}
		t.lock.Lock()
		defer t.lock.Unlock()
		t.revoked[name] = after.Header.Revision
		return true
	}
}

// end waits until all leases have taken their keys with them.
func (t *tenants) end(ctx context.Context, client *clientv3.Client) error {
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		found, err := insist(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return client.Get(ctx, leasedPrefix, clientv3.WithPrefix())
		})
		if err != nil {
			return err
		}
		var left []string
		for _, stored := range found.Kvs {
			if string(stored.Value) != freed {
				left = append(left, string(stored.Key))
			}
		}
		if len(left) == 0 {
			return nil
		}
		if time.Since(began) > expiryPatience {
			return fmt.Errorf("keys outlive their leases: %v", left)
		}
	}
}

// checkLeases requires that no key has a lease after its revoke, and that no lease has deleted a freed key.
func checkLeases(revoked map[string]int64, log []event) error {
	for _, event := range within(log, leasedPrefix, leasedEnd) {
		if event.before.value == freed && !event.now.exists() {
			return fmt.Errorf("%+v deletes a key without a lease", event)
		}
		for _, lease := range []string{event.before.value, event.now.value} {
			if end, isRevoked := revoked[lease]; isRevoked && event.revision > end {
				return fmt.Errorf("the key of %+v outlives its lease, which had ended at %d", event, end)
			}
		}
	}
	return nil
}

func (t *tenants) String() string {
	return fmt.Sprintf("the leases: %d revoked, %d left to expire", len(t.revoked), t.abandoned)
}
