package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// watch records the events of the keys from one key on, and below another one. Without the second key it watches a
// single key.
type watch struct {
	name     string
	from, to string
	// Whether the program changes the server all the time. Otherwise etcd's client resumes by itself, after a broken
	// connection.
	hops bool
	// The watch has all events up to this revision.
	position       int64
	events         []event
	streams, marks int
}

func newWatches(start int64) (all []*watch) {
	for _, keys := range [][2]string{{"\x00", "~"}, {"key/2", "key/6"}, {endKey, ""}} {
		for _, hops := range []bool{false, true} {
			name := fmt.Sprintf("the watch of %q, hops: %v", keys, hops)
			all = append(all, &watch{name: name, from: keys[0], to: keys[1], hops: hops, position: start})
		}
	}
	return all
}

// follow watches until the last value comes.
func (w *watch) follow(ctx context.Context, servers clients, rng *rand.Rand) error {
	for ctx.Err() == nil {
		isOver, err := w.stream(ctx, servers, rng)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		if isOver {
			return nil
		}
	}
	return fmt.Errorf("%v, and not the last one: %w", w, ctx.Err())
}

// stream watches from the position on, until it is time for another server.
func (w *watch) stream(ctx context.Context, servers clients, rng *rand.Rand) (isOver bool, err error) {
	client, stay := servers.balanced(), deadline
	if w.hops {
		client = servers.any(rng)
		stay = time.Duration(50+rng.Intn(1500)) * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), stay)
	defer cancel()
	// A watcher of its own has a stream of its own.
	watcher := clientv3.NewWatcher(client)
	defer watcher.Close()
	w.streams++
	responses := watcher.Watch(ctx, w.from, clientv3.WithRange(w.to), clientv3.WithRev(w.position+1), clientv3.WithPrevKV())
	if w.hops {
		// A failure only means that no mark comes.
		defer time.AfterFunc(stay/2, func() { _ = watcher.RequestProgress(ctx) }).Stop()
	}
	for response := range responses {
		if err := response.Err(); err != nil {
			if ctx.Err() != nil || errors.Is(err, rpctypes.ErrNoLeader) {
				return false, nil
			}
			return false, err
		}
		// The next stream begins at the mark. So a wrong mark shows as an event that is missed or doubled.
		if response.IsProgressNotify() {
			w.position = response.Header.Revision
			w.marks++
			return false, nil
		}
		for _, told := range response.Events {
			if string(told.Kv.Value) == endValue {
				return true, nil
			}
			w.events = append(w.events, eventOf(told))
			w.position = told.Kv.ModRevision
		}
	}
	return false, nil
}

// checkWatch requires that a watch has had exactly the log's events of its keys, in their order.
func checkWatch(w *watch, log []event) error {
	to := w.to
	if to == "" {
		to = w.from + "\x00"
	}
	wanted := within(log, w.from, to)
	for at := 0; at < len(wanted) && at < len(w.events); at++ {
		if w.events[at] != wanted[at] {
			return fmt.Errorf("event %d is %+v, and in the log %+v", at, w.events[at], wanted[at])
		}
	}
	if len(w.events) != len(wanted) {
		return fmt.Errorf("it has %d events, and the log has %d", len(w.events), len(wanted))
	}
	return nil
}

func (w *watch) String() string {
	return fmt.Sprintf("%s: %d events, %d streams, %d marks", w.name, len(w.events), w.streams, w.marks)
}
