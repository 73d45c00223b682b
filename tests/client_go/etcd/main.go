// Command etcd uses a cluster through etcd's Go client while the Rust test disturbs the cluster. Then it judges the
// history of the keys, the owners of a mutex, the keys of leases, and the events of its watches. Status 0 means that
// every check held.
//
// The checks share one record, the log: all events, as a new watch reads them when the faults are over. The log is not
// trusted. The check of the history proves that the log has exactly the writes that the clients made and saw.
//
// Reading order: events.go; operations.go and history.go; mutex.go; leases.go; watches.go. checks_test.go has bad runs
// that each check refuses.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

const (
	writers    = 6
	contenders = 3
	renters    = 2
	// deadline ends a run that hangs.
	deadline = 280 * time.Second
	// After this time a client gives a request up.
	patience = 3 * time.Second
	// Each worker succeeds so often before the faults, and again after them.
	stepsAround = 3
)

func main() {
	endpoints := flag.String("endpoints", "", "the etcd ports, with commas between them")
	seed := flag.Int64("seed", 1, "decides the requests")
	isShort := flag.Bool("short-history", false, "reads the log during the load, because old revisions go")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	err := run(ctx, strings.Split(*endpoints, ","), rand.New(rand.NewSource(*seed)), *isShort)
	cancel()
	if err != nil {
		fmt.Fprintf(os.Stderr, "FAILED: %v\n", err)
		os.Exit(1)
	}
	fmt.Println("ok")
}

// clients has one client for each server, and as the last one a client for all servers.
type clients []*clientv3.Client

func connect(endpoints []string) (clients, error) {
	var all clients
	for number := 0; number <= len(endpoints); number++ {
		config := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}
		if number < len(endpoints) {
			config.Endpoints = endpoints[number : number+1]
		}
		client, err := clientv3.New(config)
		if err != nil {
			return nil, err
		}
		all = append(all, client)
	}
	return all, nil
}

func (c clients) balanced() *clientv3.Client { return c[len(c)-1] }

func (c clients) any(rng *rand.Rand) *clientv3.Client { return c[rng.Intn(len(c))] }

// worker makes one attempt, and tells whether it has succeeded.
type worker func(ctx context.Context, rng *rand.Rand) bool

func run(ctx context.Context, endpoints []string, rng *rand.Rand, isShort bool) error {
	servers, err := connect(endpoints)
	if err != nil {
		return err
	}
	start, err := insist(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return servers.balanced().Get(ctx, endKey)
	})
	if err != nil {
		return fmt.Errorf("the first read: %w", err)
	}
	fork := func() *rand.Rand { return rand.New(rand.NewSource(rng.Int63())) }
	watches, logRng := newWatches(start.Header.Revision), fork()
	watching, ctx := errgroup.WithContext(ctx)
	for _, watch := range watches {
		watch, rng := watch, fork()
		watching.Go(func() error { return watch.follow(ctx, servers, rng) })
	}

	history, mutex, tenants := &history{}, &mutex{}, &tenants{revoked: map[string]int64{}}
	var workers []worker
	for number := 0; number < writers; number++ {
		workers = append(workers, history.worker(number, servers))
	}
	for number := 0; number < contenders; number++ {
		workers = append(workers, mutex.worker(servers))
	}
	for number := 0; number < renters; number++ {
		workers = append(workers, tenants.worker(servers))
	}
	watching.Go(func() error {
		if err := load(ctx, workers, fork); err != nil {
			return err
		}
		if err := tenants.end(ctx, servers.balanced()); err != nil {
			return err
		}
		return history.end(ctx, servers.balanced())
	})
	log := &watch{name: "the log", from: "\x00", to: "~", position: start.Header.Revision}
	if isShort {
		watching.Go(func() error { return log.follow(ctx, servers, logRng) })
	}
	if err := watching.Wait(); err != nil {
		return fmt.Errorf("%w\n%v\n%v", err, history, mutex)
	}
	reading, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if !isShort {
		if err := log.follow(reading, servers, logRng); err != nil {
			return err
		}
	}

	fmt.Printf("%v\n%v\n%v\n", history, mutex, tenants)
	if err := checkHistory(history.operations, log.events); err != nil {
		return fmt.Errorf("the history: %w", err)
	}
	if err := checkMutex(mutex.holds, log.events); err != nil {
		return fmt.Errorf("the mutex: %w", err)
	}
	if err := checkLeases(tenants.revoked, log.events); err != nil {
		return fmt.Errorf("the leases: %w", err)
	}
	for _, watch := range watches {
		fmt.Println(watch)
		if err := checkWatch(watch, log.events); err != nil {
			return fmt.Errorf("%s: %w", watch.name, err)
		}
	}
	return nil
}

// load runs the workers before, during and after the faults.
func load(ctx context.Context, workers []worker, fork func() *rand.Rand) error {
	steps := make([]atomic.Int64, len(workers))
	var isOver atomic.Bool
	var working errgroup.Group
	for number, work := range workers {
		done, work, rng := &steps[number], work, fork()
		working.Go(func() error {
			for !isOver.Load() && ctx.Err() == nil {
				hasSucceeded := work(ctx, rng)
				if hasSucceeded {
					done.Add(1)
				}
				time.Sleep(time.Duration(rng.Intn(20)) * time.Millisecond)
			}
			return nil
		})
	}
	allSucceed := func() error {
		for number := range steps {
			for goal := steps[number].Load() + stepsAround; steps[number].Load() < goal; time.Sleep(10 * time.Millisecond) {
				if ctx.Err() != nil {
					return fmt.Errorf("worker %d does not succeed: %w", number, ctx.Err())
				}
			}
		}
		return nil
	}
	for _, phase := range []func() error{allSucceed, func() error { return disturb(ctx) }, allSucceed} {
		if err := phase(); err != nil {
			return err
		}
	}
	isOver.Store(true)
	return working.Wait()
}

// disturb leaves the cluster to the Rust test, until a line on standard input says that the faults are over.
func disturb(ctx context.Context) error {
	fmt.Println("harness: disturb")
	answered := make(chan bool, 1)
	go func() { answered <- bufio.NewScanner(os.Stdin).Scan() }()
	select {
	case isAnswered := <-answered:
		if !isAnswered {
			return errors.New("the test has not answered")
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// insist repeats a request until it succeeds.
func insist[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	for {
		bounded, cancel := context.WithTimeout(ctx, patience)
		answer, err := request(bounded)
		cancel()
		if err == nil || ctx.Err() != nil {
			return answer, err
		}
		time.Sleep(100 * time.Millisecond)
	}
}
