package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func cleaning(ctx context.Context, brokers []*broker, o options) error {
	in := newInput(o.megabytes)
	fmt.Printf("Cleaning %d records of %d B in %d partitions, a third of them in transactions; "+
		"medians of %d turns.\n\n", len(in.chunks)*chunkRecords, inputValueBytes, inputPartitions,
		o.rounds)
	printHeader(brokers)
	none := []kgo.CompressionCodec{kgo.NoCompression()}
	mixed := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(),
		kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}
	if err := cleaningCost(ctx, brokers, o, in, "Uncompressed", none); err != nil {
		return err
	}
	if err := cleaningCost(ctx, brokers, o, in, "All codecs", mixed); err != nil {
		return err
	}
	if err := producerLatency(ctx, brokers, o, in, mixed); err != nil {
		return err
	}
	memory := samples{}
	for _, b := range brokers {
		peak, err := b.peakMegabytes()
		if err != nil {
			return err
		}
		memory.add(b, peak)
	}
	printRow(brokers, "Peak resident memory of the whole run in MB", memory, 0.5)
	fmt.Printf("\nAfter each turn, the broker held exactly the latest committed record of each key: "+
		"%d records with %d tombstones, at the same offsets and with the same timestamps.\n",
		in.cleaned.records, in.cleaned.tombstones)
	if o.kafkaTools == "" {
		return nil
	}
	return dumpFiles(ctx, brokers[0], o, in)
}

// cleaningCost measures an otherwise idle broker. The first turn warms it up.
func cleaningCost(
	ctx context.Context, brokers []*broker, o options, in *input, label string,
	codecs []kgo.CompressionCodec,
) error {
	perCPU, perSecond := samples{}, samples{}
	err := byTurns(brokers, 1+o.rounds, func(b *broker) error {
		log, err := newDirtyLog(ctx, b, in, codecs)
		if err != nil {
			return err
		}
		before, beforeErr := b.cpuSeconds()
		start := time.Now()
		err = log.clean(ctx)
		perSecond.add(b, log.megabytes/time.Since(start).Seconds())
		after, afterErr := b.cpuSeconds()
		perCPU.add(b, log.megabytes/(after-before))
		if err := errors.Join(err, beforeErr, afterErr); err != nil {
			return err
		}
		return log.check(ctx)
	})
	if err != nil {
		return err
	}
	for _, b := range brokers {
		perCPU[b], perSecond[b] = perCPU[b][1:], perSecond[b][1:]
	}
	printRow(brokers, label+", MB on disk per CPU second", perCPU, 0.5)
	printRow(brokers, label+", MB on disk per second", perSecond, 0.5)
	return nil
}

// producerLatency measures a producer of another topic before and during the cleaning.
func producerLatency(
	ctx context.Context, brokers []*broker, o options, in *input, codecs []kgo.CompressionCodec,
) error {
	quiet, busy := samples{}, samples{}
	err := byTurns(brokers, o.rounds, func(b *broker) error {
		log, err := newDirtyLog(ctx, b, in, codecs)
		if err != nil {
			return err
		}
		topic, err := b.createTopic(ctx, 1)
		if err != nil {
			return err
		}
		client, err := b.client(kgo.DefaultProduceTopic(topic))
		if err != nil {
			return err
		}
		defer client.Close()
		idle := func(length time.Duration) func() error {
			return func() error { time.Sleep(length); return nil }
		}
		_, warmErr := produceDuring(ctx, client, idle(o.duration/6))
		before, beforeErr := produceDuring(ctx, client, idle(o.duration/2))
		during, duringErr := produceDuring(ctx, client, func() error { return log.clean(ctx) })
		quiet.add(b, before...)
		busy.add(b, during...)
		if err := errors.Join(warmErr, beforeErr, duringErr); err != nil {
			return err
		}
		return log.check(ctx)
	})
	if err != nil {
		return err
	}
	printRow(brokers, "Producer at 1,000 records/s, p99 in ms without cleaning", quiet, 0.99)
	printRow(brokers, "The same, during cleaning", busy, 0.99)
	growth, count := samples{}, samples{}
	for _, b := range brokers {
		growth.add(b, quantile(busy[b], 0.99)/quantile(quiet[b], 0.99))
		count.add(b, float64(len(busy[b])))
	}
	printRow(brokers, "The p99 with cleaning over that without", growth, 0.5)
	printRow(brokers, "Records sent during cleaning", count, 0.5)
	return nil
}

// produceDuring sends a record every millisecond while work runs, without waiting for responses,
// and returns the latencies in milliseconds.
func produceDuring(ctx context.Context, client *kgo.Client, work func() error) ([]float64, error) {
	done := make(chan error, 1)
	go func() { done <- work() }()
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	var latencies []float64
	var failure error
	value := make([]byte, inputValueBytes)
	for {
		select {
		case err := <-done:
			if flushErr := client.Flush(ctx); flushErr != nil {
				return nil, flushErr
			}
			return latencies, errors.Join(err, failure)
		case <-ticker.C:
			sent := time.Now()
			// The client calls these functions one at a time, and before Flush returns.
			client.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
				latencies, failure = append(latencies, milliseconds(sent)), errors.Join(failure, err)
			})
		}
	}
}

// dirtyLog is a topic that holds the input in closed segments, and is not compacted yet.
type dirtyLog struct {
	broker    *broker
	input     *input
	topic     string
	megabytes float64
}

func newDirtyLog(
	ctx context.Context, b *broker, in *input, codecs []kgo.CompressionCodec,
) (*dirtyLog, error) {
	if b.lastInput != "" {
		if _, err := b.admin.DeleteTopic(ctx, b.lastInput); err != nil {
			return nil, err
		}
	}
	topic, err := b.createTopic(ctx, inputPartitions)
	if err != nil {
		return nil, err
	}
	b.lastInput = topic
	log := &dirtyLog{broker: b, input: in, topic: topic}
	if err := in.write(ctx, b, topic, codecs); err != nil {
		return nil, err
	}
	if err := log.roll(ctx); err != nil {
		return nil, err
	}
	// Write the input to the disk now, so that this does not happen during the measurement.
	for partition := range inputPartitions {
		for _, path := range log.segments(partition) {
			file, err := os.Open(path)
			if err != nil {
				return nil, err
			}
			info, err := file.Stat()
			if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
				return nil, err
			}
			log.megabytes += float64(info.Size()) / 1e6
		}
	}
	return log, nil
}

// segments returns the segment files of a partition, in order.
func (l *dirtyLog) segments(partition int) []string {
	directory := filepath.Join(l.broker.data, fmt.Sprint(l.topic, "-", partition))
	paths, _ := filepath.Glob(filepath.Join(directory, "*.log")) // The pattern is valid.
	return paths
}

func (l *dirtyLog) set(ctx context.Context, name, value string) error {
	change := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: name, Value: &value}}
	responses, err := l.broker.admin.AlterTopicConfigs(ctx, change, l.topic)
	if err != nil {
		return err
	}
	return responses[0].Err
}

// roll appends records after the input until the input is in closed segments.
func (l *dirtyLog) roll(ctx context.Context) error {
	client, err := l.broker.client(kgo.DefaultProduceTopic(l.topic))
	if err != nil {
		return err
	}
	defer client.Close()
	err = errors.Join(l.set(ctx, "min.cleanable.dirty.ratio", "0"), l.set(ctx, "segment.ms", "1"))
	for partition, end := range l.input.ends() {
		if err != nil {
			break
		}
		waitErr := waitFor(ctx, "a new segment", time.Minute, func() bool {
			last := &kgo.Record{Partition: int32(partition), Key: []byte("end"), Value: []byte("end")}
			err = client.ProduceSync(ctx, last).FirstErr()
			paths := l.segments(partition)
			first := fmt.Sprintf("%020d.log", end)
			return err != nil || len(paths) > 0 && filepath.Base(paths[len(paths)-1]) >= first
		})
		err = errors.Join(err, waitErr)
	}
	return err
}

// clean turns compaction on, and waits until the cleaner has passed the input.
func (l *dirtyLog) clean(ctx context.Context) error {
	if err := l.set(ctx, "cleanup.policy", "compact"); err != nil {
		return err
	}
	for partition, end := range l.input.ends() {
		progress := regexp.MustCompile(fmt.Sprintf(l.broker.progress, l.topic, partition))
		isPast := func(match []string) bool {
			offset, err := strconv.ParseInt(match[1], 10, 64)
			return err == nil && offset >= end
		}
		err := waitFor(ctx, "the cleaner", 2*time.Minute, func() bool {
			// The file may not exist before the first pass has ended.
			text, _ := os.ReadFile(l.broker.progressFile)
			return slices.ContainsFunc(progress.FindAllStringSubmatch(string(text), -1), isPast)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// check compares the topic with what must remain of the input. Both isolation levels must
// give that result, because cleaning removes aborted records.
func (l *dirtyLog) check(ctx context.Context) error {
	ends := l.input.ends()
	for _, level := range []kgo.IsolationLevel{kgo.ReadUncommitted(), kgo.ReadCommitted()} {
		var found contents
		err := l.broker.read(ctx, l.topic, len(ends), level, func(record *kgo.Record) bool {
			isInput := record.Offset < ends[record.Partition]
			if isInput {
				found.add(record)
			}
			return isInput
		})
		if err != nil {
			return err
		}
		if found != l.input.cleaned {
			return fmt.Errorf("holds %+v after cleaning, instead of %+v", found, l.input.cleaned)
		}
	}
	return nil
}
