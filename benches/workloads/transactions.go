package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A small transaction writes one 100-byte record to each of two partitions.
const (
	transactionPartitions = 2
	transactionValueBytes = 100
)

// transactions runs producers that commit one transaction after another, then checks the topic.
// A latency is from the begin of a transaction to the commit's response.
func transactions(ctx context.Context, b *broker, o options) (figures, error) {
	producers := o.producers
	topic, err := b.createTopic(ctx, transactionPartitions)
	if err != nil {
		return nil, err
	}
	clients := make([]*kgo.Client, producers)
	value := make([]byte, transactionValueBytes)
	for i := range clients {
		if clients[i], err = b.client(kgo.TransactionalID(fmt.Sprint(topic, "-", i))); err != nil {
			return nil, err
		}
		defer clients[i].Close()
		// The first transaction finds the coordinator and gets a producer id.
		if err := commit(ctx, clients[i], topic, value); err != nil {
			return nil, err
		}
	}
	cpuBefore, err := b.cpuSeconds()
	if err != nil {
		return nil, err
	}
	latencies, failures, start := make([][]float64, producers), make([]error, producers), time.Now()
	var running sync.WaitGroup
	for i, client := range clients {
		running.Go(func() {
			for failures[i] == nil && time.Since(start) < o.duration {
				begun := time.Now()
				failures[i] = commit(ctx, client, topic, value)
				latencies[i] = append(latencies[i], milliseconds(begun))
			}
		})
	}
	running.Wait()
	all, seconds := slices.Concat(latencies...), time.Since(start).Seconds()
	cpuAfter, err := b.cpuSeconds()
	if err := errors.Join(append(failures, err)...); err != nil {
		return nil, err
	}
	// An empty value marks the end for the consumer.
	if err := commit(ctx, clients[0], topic, nil); err != nil {
		return nil, err
	}
	count := float64(len(all))
	return figures{
		"commits_per_s": count / seconds, "cpu_us": (cpuAfter - cpuBefore) * 1e6 / count,
		"p50_ms": quantile(all, 0.5), "p99_ms": quantile(all, 0.99),
	}, checkCommitted(ctx, b, topic, producers+len(all))
}

func commit(ctx context.Context, client *kgo.Client, topic string, value []byte) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	records := make([]*kgo.Record, transactionPartitions)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Partition: int32(i), Value: value}
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}

func checkCommitted(ctx context.Context, b *broker, topic string, commits int) error {
	counts := make([]int, transactionPartitions)
	err := b.read(ctx, topic, len(counts), kgo.ReadCommitted(), func(record *kgo.Record) bool {
		if len(record.Value) > 0 {
			counts[record.Partition]++
		}
		return len(record.Value) > 0
	})
	if err == nil && (slices.Min(counts) != commits || slices.Max(counts) != commits) {
		return fmt.Errorf("%d commits, but the partitions hold %v records", commits, counts)
	}
	return err
}
