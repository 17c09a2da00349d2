package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// broker is a broker process that this program runs.
type broker struct {
	name    string
	port    int
	data    string
	command []string
	// progress matches what the broker writes after a pass of its cleaner, given a topic and a
	// partition. Its group is the first offset that is not cleaned.
	progress string
	// progressFile is where it writes that.
	progressFile string
	// output is the file that gets the process's output.
	output string
	// tls is the configuration of its clients; nil for PLAINTEXT.
	tls *tls.Config

	process *exec.Cmd
	exited  chan struct{}
	admin   *kadm.Client
	// requests is the client behind admin. It sends records only when it is flushed.
	requests *kgo.Client
	topics   int
	// lastInput is the topic that holds the input of the latest turn of cleaning.
	lastInput string
}

// ottlaBroker has the settings that benches/compare gives Kafka. It uses TLS if stores names a
// directory that `ottla init` has written.
func ottlaBroker(binary string, port int, scratch, stores string) *broker {
	data, output := filepath.Join(scratch, "data"), filepath.Join(scratch, "ottla.log")
	command := []string{binary, "start", "--data", data}
	protocol, settings := "PLAINTEXT", []string{}
	if stores != "" {
		protocol = "SSL"
		settings = append(settings, "ssl.keystore.location="+filepath.Join(stores, "node.pem"))
	}
	for _, setting := range append(settings,
		fmt.Sprintf("listeners=%s://127.0.0.1:%d", protocol, port),
		"log.segment.delete.delay.ms=1000",
		"log.cleaner.backoff.ms=25",
	) {
		command = append(command, "--override", setting)
	}
	// Ottla writes its cleaner's checkpoint only at intervals, so the log tells sooner.
	return &broker{name: "Ottla", port: port, data: data, command: command, output: output,
		progress: `partition=%s-%d .*first_dirty_offset=(\d+) `, progressFile: output}
}

func kafkaBroker(command []string, port int, data, scratch string) *broker {
	return &broker{name: "Kafka", port: port, data: data, command: command,
		output: filepath.Join(scratch, "kafka.log"), progress: `\n%s %d (\d+)\n`,
		progressFile: filepath.Join(data, "cleaner-offset-checkpoint")}
}

func (b *broker) start(ctx context.Context) error {
	log, err := os.Create(b.output)
	if err != nil {
		return err
	}
	defer log.Close()
	process := exec.Command(b.command[0], b.command[1:]...)
	process.Stdout, process.Stderr = log, log
	if err := process.Start(); err != nil {
		return err
	}
	b.process, b.exited = process, make(chan struct{})
	go func() {
		_ = process.Wait() // The exit status of a killed broker says nothing.
		close(b.exited)
	}()
	client, err := b.client(kgo.ManualFlushing())
	if err != nil {
		return err
	}
	b.requests, b.admin = client, kadm.NewClient(client)
	err = waitFor(ctx, "its start", 2*time.Minute, func() bool {
		return b.hasExited() || client.Ping(ctx) == nil
	})
	if err == nil && b.hasExited() {
		said, _ := os.ReadFile(log.Name())
		return fmt.Errorf("exited:\n%s", said)
	}
	return err
}

func (b *broker) hasExited() bool {
	select {
	case <-b.exited:
		return true
	default:
		return false
	}
}

// shutDown stops the broker cleanly, so that it completes its files.
func (b *broker) shutDown(ctx context.Context) error {
	if err := b.process.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return waitFor(ctx, "its shutdown", time.Minute, b.hasExited)
}

// stop kills the broker, whose data is of no further use.
func (b *broker) stop() {
	if b.admin != nil {
		b.admin.Close()
	}
	if b.process != nil {
		_ = b.process.Process.Kill() // It may have exited already.
		<-b.exited
	}
}

// client returns a client that sends at once, uncompressed, to the partition that a record names.
func (b *broker) client(more ...kgo.Opt) (*kgo.Client, error) {
	common := []kgo.Opt{
		kgo.SeedBrokers(fmt.Sprintf("127.0.0.1:%d", b.port)),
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
	b.topics++
	topic := fmt.Sprintf("compare-%d", b.topics)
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
func (b *broker) cpuSeconds() (float64, error) {
	clock := ^b.process.Process.Pid<<3 | 2 // As clock_getcpuclockid(3) computes it.
	var used syscall.Timespec
	_, _, errno := syscall.Syscall(
		syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0)
	if errno != 0 {
		return 0, errno
	}
	return time.Duration(used.Nano()).Seconds(), nil
}

// peakMegabytes returns the highest resident memory of the broker's process since it started.
func (b *broker) peakMegabytes() (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.process.Process.Pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes float64
	_, err = fmt.Sscan(rest, &kibibytes)
	return kibibytes * 1024 / 1e6, err
}
