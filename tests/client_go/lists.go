package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand"
	"sync"
)

const (
	// How many lists are in use at a time.
	openLists = 12
	// After this many transactions new lists are begun. A list has grown into a long value by then.
	appendsPerGeneration = 2000
)

// lists are keys to which transactions append their numbers. The last value of a list tells the order of all its
// writes, so the history can be judged exactly as snapshot isolation:
//
//   - A committed transaction is in all of its lists, a failed one in none, and an undetermined one in all or none.
//   - Its number stands right behind the list that it has read: no update is lost.
//   - Every read is a beginning of the last value.
//   - Each transaction has one commit timestamp: all reads before it miss the transaction, and all others see it.
type lists struct {
	mutex sync.Mutex
	// By their numbers.
	appends []*appender
	reads   []listRead
}

// appender is a transaction that appends.
type appender struct {
	start, commit uint64
	outcome       outcome
	// How long each of its lists was before.
	lengths map[string]int
}

type listRead struct {
	key  string
	at   uint64
	list []int
}

// keys gives the lists that are in use, in no order.
func (l *lists) keys(rng *rand.Rand) []string {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	var keys []string
	for _, number := range rng.Perm(openLists) {
		keys = append(keys, fmt.Sprintf("list/%02d/%04d", number, len(l.appends)/appendsPerGeneration))
	}
	return keys
}

// append appends the transaction's number to one, two or three lists.
func (l *lists) append(ctx context.Context, txn *txn, rng *rand.Rand) error {
	own := &appender{start: txn.StartTS(), outcome: failed, lengths: map[string]int{}}
	l.mutex.Lock()
	number := len(l.appends)
	l.appends = append(l.appends, own)
	l.mutex.Unlock()
	for _, key := range l.keys(rng)[:1+rng.Intn(3)] {
		value, at, err := txn.readForUpdate(ctx, []byte(key))
		if err != nil {
			return err
		}
		list, err := l.saw(key, at, value)
		if err != nil {
			return err
		}
		own.lengths[key] = len(list)
		if value, err = json.Marshal(append(list, number)); err != nil {
			return err
		}
		if err := txn.Set([]byte(key), value); err != nil {
			return err
		}
	}
	err := txn.Commit(ctx)
	own.outcome, own.commit = outcomeOf(ctx, err), txn.committed.CommitTS
	return err
}

// look reads some lists of one snapshot, one after the other.
func (l *lists) look(ctx context.Context, txn *txn, rng *rand.Rand) error {
	for _, key := range l.keys(rng)[:openLists/2] {
		value, err := txn.read(ctx, []byte(key))
		if err != nil {
			return err
		}
		if _, err := l.saw(key, txn.StartTS(), value); err != nil {
			return err
		}
	}
	return nil
}

// saw notes a read.
func (l *lists) saw(key string, at uint64, value []byte) ([]int, error) {
	list, err := parseList(key, value)
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.reads = append(l.reads, listRead{key, at, list})
	return list, err
}

func parseList(key string, value []byte) (list []int, _ error) {
	if len(value) > 0 && json.Unmarshal(value, &list) != nil {
		return nil, mismatchf("%s holds %s, which is no list", key, show(value))
	}
	return list, nil
}

// settle reads the last values, and judges the history. All workers have ended.
func (l *lists) settle(txn *txn) error {
	keys, values, err := drain(txn.Iter([]byte("list/"), []byte("list0")))
	if err != nil {
		return err
	}
	last := map[string][]int{}
	for place, key := range keys {
		if last[string(key)], err = l.saw(string(key), txn.StartTS(), values[place]); err != nil {
			return err
		}
	}
	if err := l.checkWrites(last); err != nil {
		return err
	}
	if err := l.checkReads(last); err != nil {
		return err
	}
	fmt.Printf("%d lists agree with %d transactions and %d reads\n", len(last), len(l.appends), len(l.reads))
	return nil
}

func (l *lists) checkWrites(last map[string][]int) error {
	found := make([]int, len(l.appends))
	for key, list := range last {
		for place, number := range list {
			if number < 0 || number >= len(l.appends) {
				return mismatchf("%s holds %d, which is no transaction", key, number)
			}
			if length, wrote := l.appends[number].lengths[key]; !wrote || length != place {
				return mismatchf("%s holds transaction %d at place %d: %+v", key, number, place, *l.appends[number])
			}
			found[number]++
		}
	}
	for number, txn := range l.appends {
		isWhole, isAbsent := found[number] == len(txn.lengths), found[number] == 0
		if !(isWhole && txn.outcome != failed || isAbsent && txn.outcome != committed) {
			return mismatchf("transaction %d is in %d lists: %+v", number, found[number], *txn)
		}
	}
	return nil
}

func (l *lists) checkReads(last map[string][]int) error {
	// Of each transaction: the latest read that misses it, and the earliest read that sees it.
	missed, seen := make([]uint64, len(l.appends)), make([]uint64, len(l.appends))
	for number, txn := range l.appends {
		missed[number], seen[number] = txn.start, math.MaxUint64
	}
	for _, read := range l.reads {
		list := last[read.key]
		if len(read.list) > len(list) {
			return mismatchf("%s was %v at %d, and is %v in the end", read.key, read.list, read.at, list)
		}
		for place, number := range list {
			switch {
			case place >= len(read.list):
				if read.at > missed[number] {
					missed[number] = read.at
				}
			case read.list[place] != number:
				return mismatchf("%s was %v at %d, and is %v in the end", read.key, read.list, read.at, list)
			case read.at < seen[number]:
				seen[number] = read.at
			}
		}
	}
	for number, txn := range l.appends {
		from, to := missed[number]+1, seen[number]
		if from > to || txn.outcome == committed && (txn.commit < from || txn.commit > to) {
			return mismatchf("transaction %d is missed at %d and seen at %d: %+v", number, missed[number], to, *txn)
		}
	}
	return nil
}
