package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tikv/client-go/v2/txnkv"
)

// As in benches/targets/database.rs, which writes the keys first.
const (
	keysOfCaller   = 64
	rateValueBytes = 256
)

// measureRate is one turn of the bench "database". The harness times the warm-up and the measurement. Then each
// measured request gets a line: its microseconds, or "failed".
func measureRate(ctx context.Context, endpoints []string, work string, callers int) error {
	client, err := txnkv.NewClient(endpoints)
	if err != nil {
		return err
	}
	var isMeasured, isOver atomic.Bool
	var failures atomic.Int64
	var running sync.WaitGroup
	latencies := make([][]time.Duration, callers)
	for caller := range latencies {
		keys := make([][]byte, keysOfCaller)
		for number := range keys {
			keys[number] = []byte(fmt.Sprintf("rate/%02d/%02d", caller, number))
		}
		value := make([]byte, rateValueBytes)
		if _, err := rand.Read(value); err != nil {
			return err
		}
		running.Add(1)
		go func(own *[]time.Duration) {
			defer running.Done()
			for number := 0; !isOver.Load(); number++ {
				began := time.Now()
				err := rateRequest(ctx, client, work, keys[number%keysOfCaller], value)
				switch {
				case !isMeasured.Load():
				case err == nil:
					*own = append(*own, time.Since(began))
				default:
					failures.Add(1)
				}
			}
		}(&latencies[caller])
	}
	harness := newHarness()
	if err := harness.ask("warm up"); err != nil {
		return err
	}
	isMeasured.Store(true)
	if err := harness.ask("measure"); err != nil {
		return err
	}
	isMeasured.Store(false)
	isOver.Store(true)
	running.Wait()

	output := bufio.NewWriter(os.Stdout)
	for _, own := range latencies {
		for _, latency := range own {
			fmt.Fprintln(output, latency.Microseconds())
		}
	}
	for left := failures.Load(); left > 0; left-- {
		fmt.Fprintln(output, "failed")
	}
	return output.Flush()
}

// rateRequest does not use a style, whose report of each commit costs time.
func rateRequest(ctx context.Context, client *txnkv.Client, work string, key, value []byte) error {
	if work == "get" {
		now, err := client.GetTimestamp(ctx)
		if err == nil {
			_, err = client.GetSnapshot(now).Get(ctx, key)
		}
		return err
	}
	txn, err := client.Begin()
	if err != nil {
		return err
	}
	txn.SetEnable1PC(true)
	txn.SetEnableAsyncCommit(true)
	if work == "update" {
		if _, err := txn.Get(ctx, key); err != nil {
			return err
		}
	}
	if err := txn.Set(key, value); err != nil {
		return err
	}
	return txn.Commit(ctx)
}
