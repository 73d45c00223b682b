package main

import (
	"context"
	"fmt"
	"math"
	"strings"

	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/txnsnapshot"
)

const (
	maxKeyBytes   = 8 << 10
	maxValueBytes = 8<<20 - 128<<10
)

// checkTransactions is the first client of a cluster that has no kind yet, and checks each way to use transactions.
func checkTransactions(ctx context.Context, endpoints []string) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	defer client.Close()
	cluster := &cluster{client: client, endpoints: endpoints}
	for _, check := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"the first client decides", cluster.checkFirstClient},
		{"splits", cluster.split},
		{"commits", cluster.checkCommits},
		{"conflicts", cluster.checkConflicts},
		{"scans", cluster.checkScans},
		{"waiting", cluster.checkWaiting},
		{"a deadlock", cluster.checkDeadlock},
		{"locks of dead clients", cluster.checkDeadClients},
		{"limits", cluster.checkLimits},
		{"a range delete", cluster.checkDeleteRange},
	} {
		if err := check.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", check.name, err)
		}
		fmt.Println("checked: " + check.name)
	}
	return nil
}

// cluster is a cluster of transactions, as one client sees it.
type cluster struct {
	client    *txnkv.Client
	endpoints []string
	// tune says where the reads of expectAt go. Without it they go to the leaders.
	tune func(*txnsnapshot.KVSnapshot)
}

func (c *cluster) snapshot(at uint64) *txnsnapshot.KVSnapshot {
	snapshot := c.client.GetSnapshot(at)
	// Only leaders serve the newest version.
	if c.tune != nil && at != math.MaxUint64 {
		c.tune(snapshot)
	}
	return snapshot
}

func (c *cluster) checkFirstClient(ctx context.Context) error {
	if _, err := optimistic.write(ctx, c.client, contents{"first": []byte("transactional")}); err != nil {
		return err
	}
	raw, err := connect(ctx, c.endpoints)
	if err != nil {
		return err
	}
	defer raw.Close()
	if err := refused(raw.Put(ctx, []byte("first"), []byte("raw")), "txn"); err != nil {
		return fmt.Errorf("a raw put: %w", err)
	}
	_, err = raw.Get(ctx, []byte("first"))
	return refused(err, "txn")
}

// split cuts the cluster all over the alphabet.
func (c *cluster) split(ctx context.Context) error {
	var borders [][]byte
	for letter := byte('d'); letter <= 'z'; letter += 4 {
		borders = append(borders, []byte{letter})
	}
	if _, err := c.client.SplitRegions(ctx, borders, false, nil); err != nil {
		return err
	}
	return until(ctx, func() (bool, string, error) {
		regions, err := c.client.GetPDClient().ScanRegions(ctx, nil, nil, allRegions)
		return len(regions) > len(borders), fmt.Sprintf("there are %d regions", len(regions)), err
	})
}

// checkCommits commits in each style. The cluster must use the protocol that was asked for, and keep the older
// versions.
func (c *cluster) checkCommits(ctx context.Context) error {
	for number, style := range styles {
		keys := family(fmt.Sprint("commit", number)).keys(5)
		if style.protocol == onePhase {
			keys = family(fmt.Sprint("commit", number)).keys(100)[:5]
		}
		// Short values are stored with their locks and records, long values apart.
		old, changed := contents{}, contents{}
		for place, key := range keys {
			old[string(key)], changed[string(key)] = filler(10+place*600, 1), filler(2500-place*600, 2)
		}
		changed[string(keys[2])] = nil
		if _, err := optimistic.write(ctx, c.client, old); err != nil {
			return err
		}
		var committed *txn
		// The client gives up a protocol when a request comes late or is sent twice.
		if err := until(ctx, func() (_ bool, _ string, err error) {
			if committed != nil {
				if _, err := optimistic.write(ctx, c.client, old); err != nil {
					return false, "", err
				}
			}
			if committed, err = style.write(ctx, c.client, changed); err != nil {
				return false, "", err
			}
			used := protocol(committed.committed.TxnCommitMode)
			return used == style.protocol, "it commits by " + string(used), nil
		}); err != nil {
			return fmt.Errorf("%v: %w", style, err)
		}
		at := committed.committed.CommitTS
		for _, view := range []struct {
			at     uint64
			values contents
		}{{at - 1, old}, {at, changed}, {math.MaxUint64, changed}} {
			if err := c.expectAt(ctx, view.at, view.values); err != nil {
				return fmt.Errorf("%v, committed at %d: %w", style, at, err)
			}
		}
	}
	return nil
}

func (c *cluster) checkConflicts(ctx context.Context) error {
	for number, style := range styles[:3] {
		key := fmt.Sprint("conflict", number)
		late, err := style.begin(c.client)
		if err != nil {
			return err
		}
		winner := contents{key: []byte("first")}
		if _, err := style.write(ctx, c.client, winner); err != nil {
			return err
		}
		if err := late.buffer(contents{key: []byte("late"), "z/" + key: []byte("late")}); err != nil {
			return err
		}
		// Applications look for these words, and run the transaction again.
		if err := refused(late.Commit(ctx), "write conflict"); err != nil {
			return fmt.Errorf("%v: %w", style, err)
		}
		insert, err := style.begin(c.client)
		if err != nil {
			return err
		}
		if err := insert.GetMemBuffer().SetWithFlags([]byte(key), []byte("again"), kv.SetPresumeKeyNotExists); err != nil {
			return err
		}
		if err := insert.Commit(ctx); !tikverr.IsErrKeyExist(err) {
			return fmt.Errorf("%v: an insert of a key that exists ends with %v", style, err)
		}
		winner["z/"+key] = nil
		if err := c.expect(ctx, winner); err != nil {
			return err
		}
	}
	return nil
}

// checkScans scans over all borders in small pages, past deleted keys and newer versions.
func (c *cluster) checkScans(ctx context.Context) error {
	if _, err := c.client.DeleteRange(ctx, nil, nil, 4); err != nil {
		return err
	}
	written, deleted, newer, left := contents{}, contents{}, contents{}, contents{}
	for number, key := range family("scan").keys(200) {
		written[string(key)], newer[string(key)] = filler(1+number*2, number), []byte("newer")
		if number%5 < 2 {
			deleted[string(key)] = nil
		} else {
			left[string(key)] = written[string(key)]
		}
	}
	var last, before *txn
	for _, values := range []contents{written, deleted, newer} {
		before = last
		var err error
		if last, err = optimistic.write(ctx, c.client, values); err != nil {
			return err
		}
	}
	snapshot := c.client.GetSnapshot(before.committed.CommitTS)
	snapshot.SetScanBatchSize(7)
	for _, span := range [][2][]byte{{nil, nil}, {[]byte("c"), []byte("pm")}, {[]byte("h"), []byte("l")}} {
		from, to := span[0], span[1]
		if err := left.between(from, to).equal(drain(snapshot.Iter(from, to))); err != nil {
			return fmt.Errorf("from %q to %q: %w", from, to, err)
		}
	}
	for _, end := range [][]byte{[]byte("zzz"), []byte("pm"), []byte("l")} {
		if err := left.between(nil, end).reversed().equal(drain(snapshot.IterReverse(end))); err != nil {
			return fmt.Errorf("backwards from %q: %w", end, err)
		}
	}
	return nil
}

func (c *cluster) checkLimits(ctx context.Context) error {
	largest := contents{strings.Repeat("k", maxKeyBytes): []byte("v"), "large": filler(maxValueBytes, 1)}
	if _, err := optimistic.write(ctx, c.client, largest); err != nil {
		return fmt.Errorf("the largest key and value: %w", err)
	}
	_, err := optimistic.write(ctx, c.client, contents{strings.Repeat("k", maxKeyBytes+1): []byte("v")})
	if err := refused(err, fmt.Sprint(maxKeyBytes)); err != nil {
		return fmt.Errorf("a longer key: %w", err)
	}
	_, err = optimistic.write(ctx, c.client, contents{"large": filler(maxValueBytes+1, 2)})
	if err := refused(err, fmt.Sprint(maxValueBytes)); err != nil {
		return fmt.Errorf("a longer value: %w", err)
	}
	return c.expect(ctx, largest)
}

func (c *cluster) checkDeleteRange(ctx context.Context) error {
	values := contents{}
	for _, key := range family("range").keys(26) {
		values[string(key)] = filler(300, 1)
	}
	if _, err := optimistic.write(ctx, c.client, values); err != nil {
		return err
	}
	// A read commits the secondary keys. Without their primary key they would be rolled back.
	if err := c.expect(ctx, values); err != nil {
		return err
	}
	from, to := []byte("b"), []byte("s")
	if _, err := c.client.DeleteRange(ctx, from, to, 4); err != nil {
		return err
	}
	for _, pair := range values.between(from, to) {
		values[string(pair.key)] = nil
	}
	return c.expect(ctx, values)
}

// expect reads keys at a fresh timestamp. A nil value stands for an absent key.
func (c *cluster) expect(ctx context.Context, values contents) error {
	now, err := c.client.GetTimestamp(ctx)
	if err != nil {
		return err
	}
	return c.expectAt(ctx, now, values)
}

// expectAt reads keys all at once, and one by one.
func (c *cluster) expectAt(ctx context.Context, at uint64, values contents) error {
	batch, err := c.snapshot(at).BatchGet(ctx, values.keys())
	if err != nil {
		return fmt.Errorf("a batch at %d: %w", at, err)
	}
	for key, wanted := range values {
		// A snapshot caches its reads, so each read takes a new one.
		single, err := c.snapshot(at).Get(ctx, []byte(key))
		if err != nil && !tikverr.IsErrNotFound(err) {
			return fmt.Errorf("%s at %d: %w", show([]byte(key)), at, err)
		}
		if !same(single, wanted) || !same(batch[key], wanted) {
			return mismatchf("%s at %d is %s, and %s in a batch, instead of %s",
				show([]byte(key)), at, show(single), show(batch[key]), show(wanted))
		}
	}
	return nil
}

// refused checks that a request has failed with some words.
func refused(err error, words string) error {
	if err == nil || !strings.Contains(err.Error(), words) {
		return fmt.Errorf("instead of an error with %q, it ends with %.500v", words, err)
	}
	return nil
}
