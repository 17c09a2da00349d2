package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// kafkaHeartbeat is Kafka's default interval, over which the joins are spread.
	kafkaHeartbeat = 5 * time.Second
	// timedGroups is the number of groups in which a join is timed.
	timedGroups = 11
)

// groups measures consumer groups of KIP-848 and share groups.
func groups(ctx context.Context, brokers []*broker, o options) error {
	// This comes first because it reports the peak memory since the broker's start.
	if err := delayedRecords(ctx, brokers[0], o); err != nil {
		return err
	}
	printHeader(brokers)
	for _, batch := range []int{100, 1} {
		if err := queueCost(ctx, brokers, batch, o); err != nil {
			return err
		}
	}
	if err := timeJoins(ctx, brokers, "Handover on join", handover); err != nil {
		return err
	}
	if err := timeJoins(ctx, brokers, "First record of a new share group", firstRecord); err != nil {
		return err
	}
	for _, layout := range []idleLayout{{"consumer", o.members}, {"consumer", 10}, {"share", 10}} {
		// The brokers are nearly idle, so they can be measured at the same time.
		used, err := concurrently(len(brokers), func(i int) (float64, error) {
			return idleCost(ctx, brokers[i], layout, o)
		})
		if err != nil {
			return err
		}
		cpu := samples{}
		for i, b := range brokers {
			cpu.add(b, used[i])
		}
		printRow(brokers, fmt.Sprintf("%d idle members in %s groups of %d, %% of a core",
			o.members, layout.kind, layout.size), cpu, 0.5)
	}
	return nil
}

func concurrently(count int, measure func(int) (float64, error)) ([]float64, error) {
	values, failures := make([]float64, count), make([]error, count)
	var running sync.WaitGroup
	for i := range count {
		running.Go(func() { values[i], failures[i] = measure(i) })
	}
	running.Wait()
	return values, errors.Join(failures...)
}

// join returns the milliseconds that a member, which starts after a pause, waits for its work.
type join func(ctx context.Context, b *broker, topic, group string, pause time.Duration) (float64, error)

func timeJoins(ctx context.Context, brokers []*broker, label string, measure join) error {
	times := samples{}
	err := byTurns(brokers, 1, func(b *broker) error {
		topic, err := b.createTopic(ctx, 6)
		if err != nil {
			return err
		}
		if err := b.produceBatch(ctx, &kgo.Record{Topic: topic}); err != nil {
			return err
		}
		times[b], err = concurrently(timedGroups, func(i int) (float64, error) {
			pause := time.Second + kafkaHeartbeat*time.Duration(i)/timedGroups
			return measure(ctx, b, topic, fmt.Sprint(topic, "-", i), pause)
		})
		return err
	})
	if err == nil {
		printRow(brokers, label+", median in ms", times, 0.5)
		printRow(brokers, label+", slowest in ms", times, 1)
	}
	return err
}

func handover(ctx context.Context, b *broker, topic, group string, pause time.Duration) (float64, error) {
	var start time.Time
	for _, share := range []int64{6, 3} {
		if !start.IsZero() {
			time.Sleep(pause)
		}
		start = time.Now()
		var owned atomic.Int64
		member, err := b.client(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group),
			kgo.ServerSideBalancer(),
			kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, added map[string][]int32) {
				owned.Add(int64(len(added[topic])))
			}))
		if err != nil {
			return 0, err
		}
		defer member.Close()
		err = waitFor(ctx, "partitions", time.Minute, func() bool { return owned.Load() == share })
		if err != nil {
			return 0, err
		}
	}
	return milliseconds(start), nil
}

func firstRecord(ctx context.Context, b *broker, topic, group string, pause time.Duration) (float64, error) {
	if err := b.shareFromStart(ctx, group); err != nil {
		return 0, err
	}
	time.Sleep(pause)
	start := time.Now()
	worker, err := b.client(kgo.ConsumeTopics(topic), kgo.ShareGroup(group))
	if err != nil {
		return 0, err
	}
	defer worker.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		if fetches := worker.PollFetches(ctx); fetches.Err() != nil || !fetches.Empty() {
			return milliseconds(start), fetches.Err()
		}
	}
}

// idleLayout is the type and size of the groups that idle members form.
type idleLayout struct {
	kind string
	size int
}

// idleCost returns the percentage of a core that a broker uses for members on an empty topic.
func idleCost(ctx context.Context, b *broker, layout idleLayout, o options) (float64, error) {
	topic, err := b.createTopic(ctx, 10)
	if err != nil {
		return 0, err
	}
	var names []string
	var members sync.WaitGroup
	defer members.Wait()
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	for i := range o.members {
		if i%layout.size == 0 {
			names = append(names, fmt.Sprint(topic, "-", i))
		}
		options := []kgo.Opt{kgo.ShareGroup(names[i/layout.size])}
		if layout.kind == "consumer" {
			options = []kgo.Opt{kgo.ConsumerGroup(names[i/layout.size]), kgo.ServerSideBalancer()}
		}
		member, err := b.client(append(options, kgo.ConsumeTopics(topic))...)
		if err != nil {
			return 0, err
		}
		members.Go(func() {
			defer member.Close()
			for ctx.Err() == nil {
				member.PollFetches(ctx)
			}
		})
		// Heartbeats that arrive together would share the broker's wake-ups.
		time.Sleep(kafkaHeartbeat / time.Duration(o.members))
	}
	settled := func() bool {
		time.Sleep(500 * time.Millisecond)
		return b.stableMembers(ctx, layout.kind, names) == o.members
	}
	if err := waitFor(ctx, b.name+"'s groups to settle", time.Minute, settled); err != nil {
		return 0, err
	}
	time.Sleep(kafkaHeartbeat)
	cpu, err := b.cpuDuring(func() error { time.Sleep(o.duration); return nil })
	if err == nil && !settled() {
		err = fmt.Errorf("%s lost idle members", b.name)
	}
	return 100 * cpu / o.duration.Seconds(), err
}

// stableMembers counts the members at their group's epoch. A failed request counts none.
func (b *broker) stableMembers(ctx context.Context, kind string, names []string) (count int) {
	if kind == "consumer" {
		described, _ := b.admin.DescribeConsumerGroups(ctx, names...)
		for _, group := range described {
			if group.State == "Stable" {
				count += len(group.Members)
			}
		}
		return count
	}
	described, _ := b.admin.DescribeShareGroups(ctx, names...)
	for _, group := range described {
		for _, member := range group.Members {
			if member.MemberEpoch == group.GroupEpoch {
				count++
			}
		}
	}
	return count
}

// cpuDuring returns the CPU seconds that the broker uses while work runs.
func (b *broker) cpuDuring(work func() error) (float64, error) {
	before, err := b.cpuSeconds()
	failure := errors.Join(err, work())
	after, err := b.cpuSeconds()
	return after - before, errors.Join(failure, err)
}
