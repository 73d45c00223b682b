package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"github.com/tikv/client-go/v2/rawkv"
	"golang.org/x/sync/errgroup"
)

// mix says what a steady load is made of.
type mix struct {
	writers int
	// How many reads follow each write.
	reads int
	// Most requests of all writers in a second; 0 for no limit.
	rate int
}

// checkSteady has writers write and read keys all over the alphabet while the harness disturbs the cluster, and then
// asks another client for everything. No request may fail, and every read must find the last write.
func checkSteady(ctx context.Context, endpoints []string, mix mix) error {
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	load := &load{course: newCourse(mix.writers)}
	steady := &steady{client: client, mix: mix}
	work, workCtx := errgroup.WithContext(ctx)
	began := time.Now()
	for number := 0; number < mix.writers; number++ {
		writer := newWriter(number)
		load.writers = append(load.writers, writer)
		work.Go(func() error { return steady.work(workCtx, writer, load.course.join()) })
	}
	work.Go(func() error {
		defer load.course.end()
		if err := load.course.await(workCtx, 1); err != nil {
			return err
		}
		return newHarness().disturb(workCtx)
	})
	if err := work.Wait(); err != nil {
		return err
	}
	seconds, answered := time.Since(began).Seconds(), steady.answered.Load()
	fmt.Printf("%d requests in %.0f s, %.0f a second, and no error\n", answered, seconds, float64(answered)/seconds)
	another, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer another.Close()
	return load.settle(ctx, another)
}

type steady struct {
	client   *rawkv.Client
	mix      mix
	answered atomic.Int64
}

// work writes one slot after the other, and reads slots at random in between.
func (s *steady) work(ctx context.Context, writer *writer, pace *pace) error {
	rng := rand.New(rand.NewSource(int64(writer.number)))
	turn := func() {}
	if s.mix.rate > 0 {
		ticker := time.NewTicker(time.Second * time.Duration(s.mix.writers) / time.Duration(s.mix.rate))
		defer ticker.Stop()
		turn = func() { <-ticker.C }
	}
	for pace.goesOn(ctx) {
		slots, err := writer.next(1)
		if err != nil {
			return err
		}
		turn()
		if err := writer.put(ctx, s.client, slots); err != nil {
			return fmt.Errorf("put %q: %w", slots[0].key, err)
		}
		for read := 0; read < s.mix.reads; read++ {
			slot := writer.slots[rng.Intn(len(writer.slots))]
			turn()
			value, err := s.client.Get(ctx, slot.key)
			if err != nil {
				return fmt.Errorf("get %q: %w", slot.key, err)
			}
			if err := writer.check(slot, value); err != nil {
				return err
			}
		}
		s.answered.Add(int64(1 + s.mix.reads))
		pace.step()
	}
	return nil
}
