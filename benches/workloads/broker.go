package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// broker is a running broker.
type broker struct {
	address string
	pid     int
	data    string
	// log is the file with Ottla's output. It is empty for Kafka.
	log string
	// tls is the configuration of its clients; nil for PLAINTEXT.
	tls *tls.Config

	admin *kadm.Client
	// requests is the client behind admin. It sends records only when it is flushed.
	requests *kgo.Client
}

// connect creates the admin client. It uses TLS if ca names a PEM file.
func (b *broker) connect(ca string) (err error) {
	if ca != "" {
		if b.tls, err = trusting(ca); err != nil {
			return err
		}
	}
	b.requests, err = b.client(kgo.ManualFlushing())
	b.admin = kadm.NewClient(b.requests)
	return err
}

// client returns a client that sends at once, uncompressed, to the partition that a record names.
func (b *broker) client(more ...kgo.Opt) (*kgo.Client, error) {
	common := []kgo.Opt{
		kgo.SeedBrokers(b.address),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RecordRetries(20),
		kgo.DisableClientMetrics(),
	}
	if b.tls != nil {
		common = append(common, kgo.DialTLSConfig(b.tls))
	}
	return kgo.NewClient(slices.Concat(common, more)...)
}

// createTopic creates a topic with small segments.
func (b *broker) createTopic(ctx context.Context, partitions int) (string, error) {
	configs := map[string]*string{"segment.bytes": kadm.StringPtr("16777216")}
	return b.createTopicWith(ctx, partitions, configs)
}

// createTopicWith creates a topic with a new name, and waits until its partitions have a leader.
func (b *broker) createTopicWith(
	ctx context.Context, partitions int, configs map[string]*string,
) (string, error) {
	topic := fmt.Sprint("compare-", time.Now().UnixMicro())
	if _, err := b.admin.CreateTopic(ctx, int32(partitions), 1, configs, topic); err != nil {
		return "", err
	}
	return topic, b.waitForEnds(ctx, topic, make([]int64, partitions))
}

// waitForEnds waits until the last stable offsets of a topic are exactly these.
func (b *broker) waitForEnds(ctx context.Context, topic string, ends []int64) error {
	return waitFor(ctx, fmt.Sprint(topic, " to end at ", ends), time.Minute, func() bool {
		listed, err := b.admin.ListCommittedOffsets(ctx, topic)
		for partition, end := range ends {
			found, ok := listed.Lookup(topic, int32(partition))
			if err != nil || !ok || found.Err != nil || found.Offset != end {
				return false
			}
		}
		return true
	})
}

// read calls each with the records of a topic until it has returned false for every partition.
func (b *broker) read(
	ctx context.Context, topic string, partitions int, level kgo.IsolationLevel,
	each func(*kgo.Record) bool,
) error {
	client, err := b.client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for ended := map[int32]bool{}; len(ended) < partitions; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("reading %s: %w", topic, err)
		}
		for record := range fetches.RecordsAll() {
			if !ended[record.Partition] && !each(record) {
				ended[record.Partition] = true
			}
		}
	}
	return nil
}

// cpuSeconds returns the user and system time of the broker's process so far. Its CPU clock is
// read because /proc counts in steps of 10 ms, too coarse for a short pass of the cleaner.
// JIT compilation is left out, because it ends in a long run.
func (b *broker) cpuSeconds() (float64, error) {
	clock := ^b.pid<<3 | 2 // As clock_getcpuclockid(3) computes it.
	var used syscall.Timespec
	_, _, errno := syscall.Syscall(
		syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0)
	if errno != 0 {
		return 0, errno
	}
	compiling, err := b.jitTime()
	return (time.Duration(used.Nano()) - compiling).Seconds(), err
}

// jitTime returns the CPU time of the broker's compiler threads so far, if it runs on a JVM.
func (b *broker) jitTime() (time.Duration, error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", b.pid))
	if err != nil {
		return 0, err
	}
	var total time.Duration
	for _, thread := range threads {
		// Threads other than the compilers may end at any time.
		name, err := os.ReadFile(filepath.Join(thread, "comm"))
		if err != nil || !strings.Contains(string(name), " Compiler") {
			continue
		}
		statistics, err := os.ReadFile(filepath.Join(thread, "schedstat"))
		if err != nil {
			return 0, err
		}
		var used time.Duration
		if _, err := fmt.Sscan(string(statistics), &used); err != nil {
			return 0, err
		}
		total += used
	}
	return total, nil
}

// cpuDuring returns the CPU seconds that the broker uses while work runs.
func (b *broker) cpuDuring(work func() error) (float64, error) {
	before, err := b.cpuSeconds()
	failure := errors.Join(err, work())
	after, err := b.cpuSeconds()
	return after - before, errors.Join(failure, err)
}

// megabytes returns a memory figure from the broker's /proc/PID/status, such as VmHWM.
func (b *broker) megabytes(field string) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), field+":")
	var kibibytes float64
	_, err = fmt.Sscan(rest, &kibibytes)
	return kibibytes * 1024 / 1e6, err
}
