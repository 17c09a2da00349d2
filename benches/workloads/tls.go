package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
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

// cost sums the times of one direction of the transfers.
type cost struct{ seconds, cpu float64 }

func (c *cost) measure(b *broker, work func() error) error {
	started := time.Now()
	cpu, err := b.cpuDuring(work)
	c.seconds, c.cpu = c.seconds+time.Since(started).Seconds(), c.cpu+cpu
	return err
}

// overTLS repeats a transfer until the transfers have taken the length of a turn.
func overTLS(ctx context.Context, b *broker, o options) (figures, error) {
	var produced, consumed cost
	total := 0.0
	for ; produced.seconds+consumed.seconds < o.duration.Seconds(); total += float64(o.megabytes) {
		if err := transfer(ctx, b, o.megabytes, int32(o.batch), &produced, &consumed); err != nil {
			return nil, err
		}
	}
	return figures{
		"produce_cpu_ms_per_mb": produced.cpu * 1e3 / total, "produce_mb_per_s": total / produced.seconds,
		"consume_cpu_ms_per_mb": consumed.cpu * 1e3 / total, "consume_mb_per_s": total / consumed.seconds,
	}, nil
}

// transfer writes to a new topic, reads it back from the page cache, and deletes it.
func transfer(
	ctx context.Context, b *broker, megabytes int, batch int32, produced, consumed *cost,
) error {
	topic, err := b.createTopicWith(ctx, tlsPartitions, nil)
	if err != nil {
		return err
	}
	value := make([]byte, tlsValueBytes)
	rand.Read(value)
	each := megabytes * 1e6 / tlsValueBytes / tlsPartitions
	err = produced.measure(b, func() error {
		return produceCopies(ctx, b, topic, value, each, batch)
	})
	if err != nil {
		return err
	}
	intact := 0
	err = consumed.measure(b, func() error {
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
