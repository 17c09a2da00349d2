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

// committed is what one turn measured.
type committed struct {
	// latencies are in milliseconds, from the begin of a transaction to the commit's response.
	latencies []float64
	seconds   float64
	cpu       float64
}

func transactions(ctx context.Context, brokers []*broker, o options) error {
	fmt.Printf("Transactions of %d records of %d B in as many partitions; medians of %d turns of %v."+
		"\n\n", transactionPartitions, transactionValueBytes, o.rounds, o.duration)
	err := byTurns(brokers, 1, func(b *broker) error {
		_, err := commitFor(ctx, b, 16, o.warmup)
		return err
	})
	if err != nil {
		return err
	}
	printHeader(brokers)
	for _, producers := range []int{1, 16} {
		rate, p50, p99, cpu := samples{}, samples{}, samples{}, samples{}
		err := byTurns(brokers, o.rounds, func(b *broker) error {
			done, err := commitFor(ctx, b, producers, o.duration)
			count := float64(len(done.latencies))
			rate.add(b, count/done.seconds)
			p50.add(b, quantile(done.latencies, 0.5))
			p99.add(b, quantile(done.latencies, 0.99))
			cpu.add(b, done.cpu*1e6/count)
			return err
		})
		if err != nil {
			return err
		}
		label := fmt.Sprintf("Producers: %d, ", producers)
		printRow(brokers, label+"commits per second", rate, 0.5)
		printRow(brokers, label+"p50 in ms", p50, 0.5)
		printRow(brokers, label+"p99 in ms", p99, 0.5)
		printRow(brokers, label+"broker CPU per commit in µs", cpu, 0.5)
	}
	fmt.Println("\nAfter each turn, a read_committed consumer got exactly the committed records.")
	return nil
}

// commitFor runs producers that commit one transaction after another, then checks the topic.
func commitFor(
	ctx context.Context, b *broker, producers int, length time.Duration,
) (committed, error) {
	topic, err := b.createTopic(ctx, transactionPartitions)
	if err != nil {
		return committed{}, err
	}
	clients := make([]*kgo.Client, producers)
	value := make([]byte, transactionValueBytes)
	for i := range clients {
		if clients[i], err = b.client(kgo.TransactionalID(fmt.Sprint(topic, "-", i))); err != nil {
			return committed{}, err
		}
		defer clients[i].Close()
		// The first transaction finds the coordinator and gets a producer id.
		if err := commit(ctx, clients[i], topic, value); err != nil {
			return committed{}, err
		}
	}
	cpuBefore, err := b.cpuSeconds()
	if err != nil {
		return committed{}, err
	}
	latencies, failures, start := make([][]float64, producers), make([]error, producers), time.Now()
	var running sync.WaitGroup
	for i, client := range clients {
		running.Go(func() {
			for failures[i] == nil && time.Since(start) < length {
				begun := time.Now()
				failures[i] = commit(ctx, client, topic, value)
				latencies[i] = append(latencies[i], milliseconds(begun))
			}
		})
	}
	running.Wait()
	done := committed{latencies: slices.Concat(latencies...), seconds: time.Since(start).Seconds()}
	cpuAfter, err := b.cpuSeconds()
	done.cpu = cpuAfter - cpuBefore
	if err := errors.Join(append(failures, err)...); err != nil {
		return done, err
	}
	// An empty value marks the end for the consumer.
	if err := commit(ctx, clients[0], topic, nil); err != nil {
		return done, err
	}
	return done, checkCommitted(ctx, b, topic, producers+len(done.latencies))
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
