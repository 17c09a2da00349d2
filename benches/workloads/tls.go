package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	tlsPartitions = 4
	tlsValueBytes = 1000
	// smallBatch is the default of Java's producer, and largeBatch that of librdkafka.
	smallBatch = 16384
	largeBatch = 1000000
)

// trusting returns the configuration of a client that trusts the CA in a PEM file.
func trusting(path string) (*tls.Config, error) {
	text, err := os.ReadFile(path)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if err == nil && !config.RootCAs.AppendCertsFromPEM(text) {
		err = fmt.Errorf("%s has no certificate", path)
	}
	return config, err
}

// cost holds the figures of one direction of a transfer.
type cost struct{ rate, cpu samples }

func newCost() cost { return cost{samples{}, samples{}} }

// measure adds the throughput of work, which moves so many megabytes, and the broker's CPU time.
func (c cost) measure(b *broker, megabytes int, work func() error) error {
	before, errBefore := b.cpuSeconds()
	started := time.Now()
	err := work()
	c.rate.add(b, float64(megabytes)/time.Since(started).Seconds())
	after, errAfter := b.cpuSeconds()
	c.cpu.add(b, (after-before)*1e3/float64(megabytes))
	return errors.Join(err, errBefore, errAfter)
}

func (c cost) print(brokers []*broker, label string) {
	printRow(brokers, label+", broker CPU in ms per MB", c.cpu, 0.5)
	printRow(brokers, label+", MB per second", c.rate, 0.5)
}

func overTLS(ctx context.Context, brokers []*broker, o options) error {
	fmt.Printf("%d MB in records of %d B and %d partitions over TLS; medians of %d turns.\n\n",
		o.megabytes, tlsValueBytes, tlsPartitions, o.rounds)
	batches := []int32{smallBatch, largeBatch}
	err := byTurns(brokers, 1, func(b *broker) (err error) {
		for turn, end := 0, time.Now().Add(o.warmup); err == nil && time.Now().Before(end); turn++ {
			err = transfer(ctx, b, o.megabytes, batches[turn%len(batches)], newCost(), newCost())
		}
		return err
	})
	if err != nil {
		return err
	}
	printHeader(brokers)
	for _, batch := range batches {
		produced, consumed := newCost(), newCost()
		err := byTurns(brokers, o.rounds, func(b *broker) error {
			return transfer(ctx, b, o.megabytes, batch, produced, consumed)
		})
		if err != nil {
			return err
		}
		produced.print(brokers, fmt.Sprintf("Produce, batches of %d KB", batch/1000))
		consumed.print(brokers, fmt.Sprintf("Consume, batches of %d KB", batch/1000))
	}
	fmt.Println("\nIn each turn, the consumer got exactly the produced records.")
	return nil
}

// transfer writes to a new topic, reads it back from the page cache, and deletes it.
func transfer(
	ctx context.Context, b *broker, megabytes int, batch int32, produced, consumed cost,
) error {
	topic, err := b.createTopicWith(ctx, tlsPartitions, nil)
	if err != nil {
		return err
	}
	value := make([]byte, tlsValueBytes)
	rand.Read(value)
	each := megabytes * 1e6 / tlsValueBytes / tlsPartitions
	err = produced.measure(b, megabytes, func() error {
		return produceCopies(ctx, b, topic, value, each, batch)
	})
	if err != nil {
		return err
	}
	intact := 0
	err = consumed.measure(b, megabytes, func() error {
		return b.read(ctx, topic, tlsPartitions, kgo.ReadUncommitted(), func(r *kgo.Record) bool {
			if bytes.Equal(r.Value, value) {
				intact++
			}
			return r.Offset < int64(each-1)
		})
	})
	if err == nil && intact != each*tlsPartitions {
		err = fmt.Errorf("read %d intact records of %d", intact, each*tlsPartitions)
	}
	if err != nil {
		return err
	}
	if _, err := b.admin.DeleteTopic(ctx, topic); err != nil {
		return err
	}
	// The removal of the files must not count towards the next turn.
	return waitFor(ctx, "the removal of "+topic, 2*time.Minute, func() bool {
		left, err := filepath.Glob(filepath.Join(b.data, topic+"-*"))
		return err == nil && len(left) == 0
	})
}

// produceCopies writes value to each partition so many times, with acks=all and idempotence.
func produceCopies(
	ctx context.Context, b *broker, topic string, value []byte, each int, batch int32,
) error {
	client, err := b.client(kgo.ProducerBatchMaxBytes(batch), kgo.ProducerLinger(5*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	var once sync.Once
	var failure error
	done := func(_ *kgo.Record, err error) {
		if err != nil {
			once.Do(func() { failure = err })
		}
	}
	for number := range each * tlsPartitions {
		partition := int32(number % tlsPartitions)
		client.Produce(ctx, &kgo.Record{Topic: topic, Partition: partition, Value: value}, done)
	}
	err = client.Flush(ctx)
	once.Do(func() { failure = err })
	return failure
}
