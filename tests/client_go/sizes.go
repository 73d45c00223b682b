package main

import (
	"context"
	"fmt"
	"time"

	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
	"golang.org/x/sync/errgroup"
)

// checkSizes checks that no message is too large, in either direction: the client counts the pairs and the requests
// that it puts into one, and never looks at their bytes.
func checkSizes(ctx context.Context, endpoints []string) error {
	if err := checkLargeAnswer(ctx, endpoints); err != nil {
		return fmt.Errorf("a large answer: %w", err)
	}
	if err := checkLargeValuesAtOnce(ctx, endpoints); err != nil {
		return fmt.Errorf("large values at once: %w", err)
	}
	return nil
}

// As many pairs as a client may ask for at once lie in one region.
func checkLargeAnswer(ctx context.Context, endpoints []string) error {
	const size, perBatch = 8 << 10, 512
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	kept := contents{}
	var keys, values [][]byte
	for number := 0; number < rawkv.MaxRawKVScanLimit; number++ {
		key, value := []byte(fmt.Sprintf("page/%06d", number)), filler(size, number)
		kept[string(key)] = value
		keys, values = append(keys, key), append(values, value)
		if len(keys) == perBatch || number == rawkv.MaxRawKVScanLimit-1 {
			if err := client.BatchPut(ctx, keys, values); err != nil {
				return err
			}
			keys, values = nil, nil
		}
	}
	if err := kept.matches(ctx, client); err != nil {
		return err
	}
	fmt.Printf("scanned: %d pairs of %d bytes at once\n", len(kept), size)
	return client.DeleteRange(ctx, lowest, highest)
}

// As many values as one message may hold: where the store refuses that message, it ends the stream.
func checkLargeValuesAtOnce(ctx context.Context, endpoints []string) error {
	const count, size = 48, 4 << 20
	// A client that has not sent anything yet waits until all of them are there, and puts them into one message.
	config.UpdateGlobal(func(settings *config.Config) {
		settings.TiKVClient.OverloadThreshold = 0
		settings.TiKVClient.BatchWaitSize = count
		settings.TiKVClient.MaxBatchWaitTime = time.Second
	})
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	key := func(number int) []byte { return []byte(fmt.Sprintf("large/%06d", number)) }
	err = atOnce(ctx, count, func(ctx context.Context, number int) error {
		return client.Put(ctx, key(number), filler(size, number))
	})
	if err != nil {
		return err
	}
	err = atOnce(ctx, count, func(ctx context.Context, number int) error {
		return expect(ctx, client, key(number), filler(size, number))
	})
	if err != nil {
		return err
	}
	fmt.Printf("put and got: %d values of %d bytes at once\n", count, size)
	return nil
}

// atOnce does something as often as said, all at the same time.
func atOnce(ctx context.Context, count int, do func(ctx context.Context, number int) error) error {
	work, workCtx := errgroup.WithContext(ctx)
	for each := 0; each < count; each++ {
		number := each
		work.Go(func() error { return do(workCtx, number) })
	}
	return work.Wait()
}

// filler is a value that hardly gets smaller when it is compressed, and that no other number has.
func filler(size, number int) []byte {
	value, state := make([]byte, size), uint32(number)
	for at := range value {
		state = state*1664525 + 1013904223
		value[at] = byte(state >> 24)
	}
	return value
}
