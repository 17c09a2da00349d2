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

// join returns the milliseconds that a member, which starts after a pause, waits for its work.
type join func(ctx context.Context, b *broker, topic, group string, pause time.Duration) (float64, error)

// timeJoins returns a workload that times one join in each of several groups.
func timeJoins(measure join) func(context.Context, *broker, options) (figures, error) {
	return func(ctx context.Context, b *broker, _ options) (figures, error) {
		topic, err := b.createTopic(ctx, 6)
		if err != nil {
			return nil, err
		}
		if err := b.produceBatch(ctx, &kgo.Record{Topic: topic}); err != nil {
			return nil, err
		}
		times, failures := make([]float64, timedGroups), make([]error, timedGroups)
		var running sync.WaitGroup
		for i := range timedGroups {
			pause := time.Second + kafkaHeartbeat*time.Duration(i)/timedGroups
			running.Go(func() {
				times[i], failures[i] = measure(ctx, b, topic, fmt.Sprint(topic, "-", i), pause)
			})
		}
		running.Wait()
		return figures{"median_ms": quantile(times, 0.5), "slowest_ms": quantile(times, 1)},
			errors.Join(failures...)
	}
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

// idleCost returns the percentage of a core that a broker uses for members on an empty topic.
func idleCost(ctx context.Context, b *broker, o options) (figures, error) {
	topic, err := b.createTopic(ctx, 10)
	if err != nil {
		return nil, err
	}
	var names []string
	var members sync.WaitGroup
	defer members.Wait()
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	for i := range o.members {
		if i%o.groupSize == 0 {
			names = append(names, fmt.Sprint(topic, "-", i))
		}
		options := []kgo.Opt{kgo.ShareGroup(names[i/o.groupSize])}
		if o.kind == "consumer" {
			options = []kgo.Opt{kgo.ConsumerGroup(names[i/o.groupSize]), kgo.ServerSideBalancer()}
		}
		member, err := b.client(append(options, kgo.ConsumeTopics(topic))...)
		if err != nil {
			return nil, err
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
		return b.stableMembers(ctx, o.kind, names) == o.members
	}
	if err := waitFor(ctx, "the groups to settle", time.Minute, settled); err != nil {
		return nil, err
	}
	time.Sleep(kafkaHeartbeat)
	cpu, err := b.cpuDuring(func() error { time.Sleep(o.duration); return nil })
	if err == nil && !settled() {
		err = errors.New("the broker lost idle members")
	}
	return figures{"core_pct": 100 * cpu / o.duration.Seconds()}, err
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
