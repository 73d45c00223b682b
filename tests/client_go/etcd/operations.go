package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	keys = 8
	// Each watch covers this key, and ends with the put of endValue.
	endKey   = "key/3"
	endValue = "end"
)

func keyName(key int) string { return fmt.Sprintf("key/%d", key) }

// span is the keys from one key on, and below another one.
type span struct{ from, to int }

func (s span) has(key int) bool { return s.from <= key && key < s.to }

// request is a Txn. With a single part it goes out as a Range, a Put or a DeleteRange.
type request struct {
	// The mod revisions that keys must have, or the request writes nothing.
	unchanged map[int]int64
	// Each value is put only once in a run. A delete of several keys comes with a put, so that the log names its request.
	puts    map[int]string
	deletes span
	// Read after the writes.
	reads span
}

// answer is what a client learns.
type answer struct {
	revision  int64
	succeeded bool
	deleted   int64
	found     [keys]pair
}

// operation is a request with its times. Without an answer its outcome is unknown.
type operation struct {
	client         int
	request        request
	answer         *answer
	called, ending time.Duration
}

// history records the operations of all writers.
type history struct {
	lock       sync.Mutex
	operations []operation
	values     atomic.Int64
	refused    atomic.Int64
}

var began = time.Now()

func (h *history) worker(number int, servers clients) worker {
	var seen [keys]pair
	return func(ctx context.Context, rng *rand.Rand) bool {
		ctx, cancel := context.WithTimeout(ctx, time.Duration(1+rng.Int63n(int64(patience))))
		defer cancel()
		request := h.draw(rng, &seen)
		answer, err := h.record(ctx, number, servers.any(rng), request)
		if err == nil {
			copy(seen[request.reads.from:request.reads.to], answer.found[request.reads.from:])
		}
		return err == nil
	}
}

func (h *history) draw(rng *rand.Rand, seen *[keys]pair) request {
	order := rng.Perm(keys)
	one, other, third := order[0], order[1], order[2]
	value := func() string { return fmt.Sprint(h.values.Add(1)) }
	switch rng.Intn(10) {
	case 0, 1:
		return request{reads: span{one, one + 1}}
	case 2, 3:
		return request{reads: span{0, keys}}
	case 4:
		return request{puts: map[int]string{one: value()}}
	case 5:
		return request{deletes: span{one, one + 1}}
	case 6, 7:
		unchanged := map[int]int64{one: seen[one].modified}
		return request{unchanged: unchanged, puts: map[int]string{one: value()}, reads: span{one, one + 1}}
	case 8:
		// The compared key is not written, so a missing check of reads shows as write skew.
		unchanged := map[int]int64{one: seen[one].modified}
		return request{unchanged: unchanged, puts: map[int]string{other: value(), third: value()}, reads: span{0, keys}}
	default:
		from := rng.Intn(keys - 3)
		return request{puts: map[int]string{from + 3: value()}, deletes: span{from, from + 3}, reads: span{0, keys}}
	}
}

// end reads all keys, and then puts the value that ends the watches. The history lacks that put, which may be sent
// several times.
func (h *history) end(ctx context.Context, client *clientv3.Client) error {
	_, err := insist(ctx, func(ctx context.Context) (*answer, error) {
		return h.record(ctx, 0, client, request{reads: span{0, keys}})
	})
	if err != nil {
		return err
	}
	_, err = insist(ctx, func(ctx context.Context) (*clientv3.PutResponse, error) { return client.Put(ctx, endKey, endValue) })
	return err
}

func (h *history) record(ctx context.Context, number int, client *clientv3.Client, request request) (*answer, error) {
	called := time.Since(began)
	answer, err := send(ctx, client, request)
	ending := time.Since(began)
	// After these errors a write must not take effect. So they stay out of the history, and no event may come from them.
	if errors.Is(err, rpctypes.ErrNoLeader) || errors.Is(err, rpctypes.ErrTooManyRequests) {
		h.refused.Add(1)
		return nil, err
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	h.operations = append(h.operations, operation{number, request, answer, called, ending})
	return answer, err
}

func send(ctx context.Context, client *clientv3.Client, request request) (*answer, error) {
	var compares []clientv3.Cmp
	var writes, reads []clientv3.Op
	for key, revision := range request.unchanged {
		compares = append(compares, clientv3.Compare(clientv3.ModRevision(keyName(key)), "=", revision))
	}
	for key, value := range request.puts {
		writes = append(writes, clientv3.OpPut(keyName(key), value))
	}
	writes = append(writes, request.deletes.as(clientv3.OpDelete)...)
	reads = request.reads.as(clientv3.OpGet)
	all := append(writes, reads...)
	sent := clientv3.OpTxn(compares, all, reads)
	if len(all) == 1 {
		sent = all[0]
	}
	response, err := client.Do(ctx, sent)
	if err != nil {
		return nil, err
	}
	told := &answer{succeeded: true}
	var found []*mvccpb.KeyValue
	switch {
	case response.Get() != nil:
		told.revision = response.Get().Header.Revision
		found = response.Get().Kvs
	case response.Put() != nil:
		told.revision = response.Put().Header.Revision
	case response.Del() != nil:
		told.revision = response.Del().Header.Revision
		told.deleted = response.Del().Deleted
	default:
		told.revision = response.Txn().Header.Revision
		told.succeeded = response.Txn().Succeeded
		for _, part := range response.Txn().Responses {
			told.deleted += part.GetResponseDeleteRange().GetDeleted()
			found = append(found, part.GetResponseRange().GetKvs()...)
		}
	}
	for _, stored := range found {
		told.found[stored.Key[len(stored.Key)-1]-'0'] = pairOf(stored)
	}
	return told, nil
}

// as gives the operation for the span's keys, or none for an empty span.
func (s span) as(kind func(string, ...clientv3.OpOption) clientv3.Op) []clientv3.Op {
	switch s.to - s.from {
	case 0:
		return nil
	case 1:
		return []clientv3.Op{kind(keyName(s.from))}
	default:
		return []clientv3.Op{kind(keyName(s.from), clientv3.WithRange(keyName(s.to)))}
	}
}

func (h *history) String() string {
	var unknown, swapped int
	for _, operation := range h.operations {
		if operation.answer == nil {
			unknown++
		} else if operation.answer.succeeded && len(operation.request.unchanged) > 0 {
			swapped++
		}
	}
	return fmt.Sprintf("the history: %d operations, %d of unknown outcome, %d compares that held; %d refusals",
		len(h.operations), unknown, swapped, h.refused.Load())
}
