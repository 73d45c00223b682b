package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
	pd "github.com/tikv/pd/client"
	"golang.org/x/sync/errgroup"
)

const (
	// After this time a worker leaves its transaction where it is, as a client that dies.
	patience = 3 * time.Second
	// A lock without heartbeats stops the other workers for this long.
	lockTTLMs = 2000
	// Transactions that each worker completes when the disturbance is over.
	stepsAfter = 5
)

// outcome is what a client knows of a transaction at its end.
type outcome int

const (
	failed outcome = iota
	committed
	undetermined
)

// job is one transaction of a worker. A mismatch means a wrong result; any other error may happen.
type job func(ctx context.Context, txn *txn, rng *rand.Rand) error

// checkDisturbed runs the bank and the lists in every style while the harness disturbs the cluster.
func checkDisturbed(ctx context.Context, endpoints []string) error {
	atomic.StoreUint64(&transaction.ManagedLockTTL, lockTTLMs)
	// Each client has its own routes and connections, and its own memory of other transactions.
	var clients [2]*txnkv.Client
	for number := range clients {
		client, err := txnkv.NewClient(endpoints)
		if err != nil {
			return fmt.Errorf("connect to %v: %w", endpoints, err)
		}
		clients[number] = client
	}
	if err := openBank(ctx, clients[0]); err != nil {
		return err
	}
	lists := &lists{}
	workers := []worker{{"audit", optimistic, audit}, {"look", optimistic, lists.look}}
	for _, style := range styles {
		workers = append(workers, worker{"transfer", style, transfer}, worker{"append", style, lists.append})
	}
	course, counts := newCourse(len(workers)), &outcomes{counts: map[string]int{}}
	work, workCtx := errgroup.WithContext(ctx)
	for number, worker := range workers {
		worker, client, rng := worker, clients[number/2%2], rand.New(rand.NewSource(int64(number)))
		work.Go(func() error { return worker.work(workCtx, client, rng, course.join(), counts) })
	}
	work.Go(func() error {
		defer course.end()
		return disturbCourse(workCtx, course, clients[0].GetPDClient())
	})
	if err := work.Wait(); err != nil {
		return fmt.Errorf("%w\n%v", err, counts)
	}
	fmt.Println(counts)
	return settle(ctx, endpoints, lists)
}

// disturbCourse has the harness disturb the cluster while all workers are at work.
func disturbCourse(ctx context.Context, course *course, coordinator pd.Client) error {
	if err := course.await(ctx, 1); err != nil {
		return fmt.Errorf("not every worker has begun: %w", err)
	}
	watching, stop := context.WithCancel(ctx)
	longest := make(chan time.Duration, 1)
	go func() { longest <- longestWait(watching, coordinator) }()
	err := newHarness().disturb(ctx)
	stop()
	if err != nil {
		return err
	}
	fmt.Printf("the longest wait for a timestamp: %v\n", (<-longest).Round(time.Millisecond))
	if err := course.await(ctx, stepsAfter); err != nil {
		return fmt.Errorf("not every worker goes on after the disturbance: %w", err)
	}
	return nil
}

// longestWait asks for timestamps until the context ends, and gives the longest time between two answers.
func longestWait(ctx context.Context, coordinator pd.Client) (longest time.Duration) {
	for last := time.Now(); ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		_, _, err := coordinator.GetTS(ctx)
		if waited := time.Since(last); waited > longest {
			longest = waited
		}
		if err == nil {
			last = time.Now()
		}
	}
	return longest
}

// settle has a new client read everything.
func settle(ctx context.Context, endpoints []string, lists *lists) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	return until(ctx, func() (bool, string, error) {
		txn, err := optimistic.begin(client)
		if err == nil {
			err = audit(ctx, txn, nil)
		}
		if err == nil {
			err = lists.settle(txn)
		}
		if err == nil || isMismatch(err) {
			return true, "", err
		}
		return false, err.Error(), nil
	})
}

// worker runs one job in one style, over and over.
type worker struct {
	name  string
	style style
	job   job
}

func (w worker) work(ctx context.Context, client *txnkv.Client, rng *rand.Rand, pace *pace, counts *outcomes) error {
	for pace.goesOn(ctx) {
		known := counts.newestCommit()
		txn, err := w.style.begin(client)
		if err == nil && txn.StartTS() < known {
			return fmt.Errorf("a transaction begins at %d, after a commit at %d was acknowledged", txn.StartTS(), known)
		}
		if err == nil {
			bounded, cancel := context.WithTimeout(ctx, patience)
			err = w.job(bounded, txn, rng)
			txn.end()
			cancel()
		}
		if isMismatch(err) {
			return fmt.Errorf("%s, %v: %w", w.name, w.style, err)
		}
		counts.add(w.name, txn, err)
		if err == nil {
			pace.step()
		}
		// Without a pause the fastest style wins every conflict.
		time.Sleep(time.Duration(rng.Intn(20)) * time.Millisecond)
	}
	return nil
}

// outcomeOf tells what the result of a commit means.
func outcomeOf(ctx context.Context, err error) outcome {
	switch {
	case err == nil:
		return committed
	// The client may call a commit failed when its context has ended. Behind the safe point a commit's record may be gone.
	case tikverr.IsErrorUndetermined(err), ctx.Err() != nil, isTooOld(err):
		return undetermined
	default:
		return failed
	}
}

func isTooOld(err error) bool {
	return strings.Contains(err.Error(), "safe point")
}

// outcomes counts how the transactions of all workers have ended.
type outcomes struct {
	mutex  sync.Mutex
	counts map[string]int
	newest uint64
}

func (o *outcomes) add(job string, txn *txn, err error) {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	var deadlock *tikverr.ErrDeadlock
	switch {
	case err == nil:
		o.counts[strings.TrimSpace(job+" "+txn.committed.TxnCommitMode)]++
		if txn.committed.CommitTS > o.newest {
			o.newest = txn.committed.CommitTS
		}
	case tikverr.IsErrWriteConflict(err):
		o.counts["conflicts"]++
	case errors.As(err, &deadlock):
		o.counts["deadlocks"]++
	case tikverr.IsErrorUndetermined(err):
		o.counts["undetermined"]++
	case isTooOld(err):
		o.counts["too old"]++
	case errors.Is(err, context.DeadlineExceeded):
		o.counts["given up"]++
	default:
		o.counts["other errors"]++
		fmt.Fprintf(os.Stderr, "%s has failed: %v\n", job, err)
	}
}

// newestCommit gives the largest timestamp of an acknowledged commit.
func (o *outcomes) newestCommit() uint64 {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.newest
}

func (o *outcomes) String() string {
	var parts []string
	for name, count := range o.counts {
		parts = append(parts, fmt.Sprintf("%s: %d", name, count))
	}
	sort.Strings(parts)
	return strings.Join(parts, ", ")
}
