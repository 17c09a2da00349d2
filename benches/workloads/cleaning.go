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

// cleaningCost measures an otherwise idle broker. Its rates are of the size on disk.
func cleaningCost(ctx context.Context, b *broker, o options) (figures, error) {
	log, err := newDirtyLog(ctx, b, o)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	cpu, err := b.cpuDuring(func() error { return log.clean(ctx) })
	if err != nil {
		return nil, err
	}
	rate := log.megabytes / time.Since(start).Seconds()
	return figures{"mb_per_cpu_s": log.megabytes / cpu, "mb_per_s": rate}, log.check(ctx)
}

// producerLatency measures a producer of another topic before and during the cleaning.
func producerLatency(ctx context.Context, b *broker, o options) (figures, error) {
	log, err := newDirtyLog(ctx, b, o)
	if err != nil {
		return nil, err
	}
	topic, err := b.createTopic(ctx, 1)
	if err != nil {
		return nil, err
	}
	client, err := b.client(kgo.DefaultProduceTopic(topic))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	idle := func(length time.Duration) func() error {
		return func() error { time.Sleep(length); return nil }
	}
	_, warmErr := produceDuring(ctx, client, idle(o.duration/10))
	before, beforeErr := produceDuring(ctx, client, idle(o.duration))
	during, duringErr := produceDuring(ctx, client, func() error { return log.clean(ctx) })
	if err := errors.Join(warmErr, beforeErr, duringErr); err != nil {
		return nil, err
	}
	return figures{"before_p99_ms": quantile(before, 0.99), "during_p99_ms": quantile(during, 0.99),
		"records_during": float64(len(during))}, log.check(ctx)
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

// newDirtyLog first deletes the topics of earlier turns, so that the broker holds one input.
func newDirtyLog(ctx context.Context, b *broker, o options) (*dirtyLog, error) {
	in, codecs := newInput(o.megabytes), []kgo.CompressionCodec{kgo.NoCompression()}
	if o.codecs {
		codecs = append(codecs, kgo.GzipCompression(), kgo.SnappyCompression(),
			kgo.Lz4Compression(), kgo.ZstdCompression())
	}
	earlier, err := b.admin.ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	for name := range earlier {
		if _, err := b.admin.DeleteTopic(ctx, name); err != nil {
			return nil, err
		}
	}
	topic, err := b.createTopic(ctx, inputPartitions)
	if err != nil {
		return nil, err
	}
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
	// The group of the pattern is the first offset that is not cleaned.
	file, pattern := filepath.Join(l.broker.data, "cleaner-offset-checkpoint"), `\n%s %d (\d+)\n`
	if l.broker.log != "" {
		// Ottla writes its cleaner's checkpoint only at intervals, so the log tells sooner.
		file, pattern = l.broker.log, `partition=%s-%d .*first_dirty_offset=(\d+) `
	}
	for partition, end := range l.input.ends() {
		progress := regexp.MustCompile(fmt.Sprintf(pattern, l.topic, partition))
		isPast := func(match []string) bool {
			offset, err := strconv.ParseInt(match[1], 10, 64)
			return err == nil && offset >= end
		}
		err := waitFor(ctx, "the cleaner", 2*time.Minute, func() bool {
			// The file may not exist before the first pass has ended.
			text, _ := os.ReadFile(file)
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
