package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	queueWorkers = 4
	// queueWindow is the number of batches by which the producer may be ahead of the workers.
	queueWindow = 16
)

var queuedValue = make([]byte, 100)

// queue is a topic of one partition, and a share group of the same name that accepts every record.
type queue struct {
	broker *broker
	name   string
	// polls carries the number of records of each poll.
	polls chan int
	// pending counts the records that are produced and due, but not yet polled.
	pending int
	close   func()
}

func (b *broker) shareFromStart(ctx context.Context, group string) error {
	request := kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.auto.offset.reset", Value: new("earliest")}}}}}
	response, err := request.RequestWith(ctx, b.requests)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Resources[0].ErrorCode)
}

func (b *broker) produceBatch(ctx context.Context, records ...*kgo.Record) error {
	var first kgo.FirstErrPromise
	for _, record := range records {
		b.requests.Produce(ctx, record, first.Promise())
	}
	if err := b.requests.Flush(ctx); err != nil {
		return err
	}
	return first.Err()
}

// openQueue starts workers that fetch batch records at a time, and passes one record through.
func openQueue(ctx context.Context, b *broker, batch int, configs map[string]*string) (*queue, error) {
	name, err := b.createTopicWith(ctx, 1, configs)
	if err = errors.Join(err, b.shareFromStart(ctx, name)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	q := &queue{broker: b, name: name, polls: make(chan int, queueWindow),
		close: func() { cancel(); workers.Wait() }}
	for range queueWorkers {
		// In franz-go, acknowledgements wait for the fetch in flight. This wait is Java's default.
		worker, err := b.client(kgo.ConsumeTopics(name), kgo.ShareGroup(name),
			kgo.ShareMaxRecords(int32(batch)), kgo.FetchMaxWait(500*time.Millisecond))
		if err != nil {
			return nil, err
		}
		workers.Go(func() {
			defer worker.Close()
			for ctx.Err() == nil {
				count := worker.PollFetches(ctx).NumRecords()
				worker.MarkAcks(kgo.AckAccept)
				select {
				case q.polls <- count:
				case <-ctx.Done():
				}
			}
		})
	}
	return q, q.send(ctx, 1, 0)
}

// send produces records, then waits until at most ahead records are pending.
func (q *queue) send(ctx context.Context, count, ahead int) error {
	if err := q.broker.produceBatch(ctx, q.records(count)...); err != nil {
		return err
	}
	for q.pending += count; q.pending > ahead; {
		select {
		case polled := <-q.polls:
			q.pending -= polled
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Minute):
			return fmt.Errorf("%d records did not arrive", q.pending)
		}
	}
	return nil
}

func (q *queue) records(count int) []*kgo.Record {
	records := make([]*kgo.Record, count)
	for i := range records {
		records[i] = &kgo.Record{Topic: q.name, Value: queuedValue}
	}
	return records
}

// check requires that the broker counts lag unfinished records, and that no extra record arrived.
func (q *queue) check(ctx context.Context, lag int) error {
	err := waitFor(ctx, fmt.Sprint("a lag of ", lag), time.Minute, func() bool {
		described, err := q.broker.admin.DescribeShareGroupOffsets(ctx, q.name)
		found, ok := described[q.name].Offsets.Lookup(q.name, 0)
		return err == nil && ok && found.Err == nil && found.Lag == int64(lag)
	})
	for len(q.polls) > 0 {
		q.pending -= <-q.polls
	}
	if err == nil && q.pending != 0 {
		return fmt.Errorf("%d records arrived twice or early", -q.pending)
	}
	return err
}

// flow sends batches for a time, and returns the number of records once all have arrived.
func (q *queue) flow(ctx context.Context, batch int, length time.Duration) (count int, err error) {
	for start := time.Now(); err == nil && time.Since(start) < length; count += batch {
		err = q.send(ctx, batch, batch*(queueWindow-1))
	}
	return count, errors.Join(err, q.send(ctx, 0, 0))
}

// queueCost measures the broker's CPU time to append, deliver and accept a record.
func queueCost(ctx context.Context, b *broker, o options) (figures, error) {
	q, err := openQueue(ctx, b, o.batch, nil)
	if err != nil {
		return nil, err
	}
	defer q.close()
	count, start := 0, time.Now()
	used, err := b.cpuDuring(func() (err error) {
		count, err = q.flow(ctx, o.batch, o.duration)
		return err
	})
	rate := float64(count) / time.Since(start).Seconds()
	return figures{"cpu_us": used * 1e6 / float64(count), "records_per_s": rate},
		errors.Join(err, q.check(ctx, 0))
}

// delayedRecords measures what delayed records cost the broker, and the other records of their
// queue: before they are produced, meanwhile, and while they wait.
func delayedRecords(ctx context.Context, b *broker, o options) (figures, error) {
	const probes = 500
	q, err := openQueue(ctx, b, 500, map[string]*string{"ottla.delayed.delivery.enable": new("true")})
	if err != nil {
		return nil, err
	}
	defer q.close()
	step, measured := o.delayed/probes, figures{}
	for _, phase := range []struct {
		name  string
		added int
	}{{"before", 0}, {"producing", step}, {"waiting", 0}} {
		var latencies []float64
		for range probes {
			if err := q.sendDelayed(ctx, phase.added); err != nil {
				return nil, err
			}
			start := time.Now()
			if err := q.send(ctx, 1, 0); err != nil {
				return nil, err
			}
			latencies = append(latencies, milliseconds(start))
			time.Sleep(2 * time.Millisecond)
		}
		for name, rank := range map[string]float64{"_p50_ms": 0.5, "_p99_ms": 0.99, "_max_ms": 1} {
			measured[phase.name+name] = quantile(latencies, rank)
		}
		for name, field := range map[string]string{"_peak_mb": "VmHWM", "_anon_mb": "RssAnon"} {
			if measured[phase.name+name], err = b.megabytes(field); err != nil {
				return nil, err
			}
		}
	}
	return measured, q.check(ctx, step*probes)
}

// sendDelayed produces records that are due at random times, so that no two form a range.
func (q *queue) sendDelayed(ctx context.Context, count int) error {
	records := q.records(count)
	for _, record := range records {
		due := time.Now().Add(time.Hour + rand.N(24*time.Hour)).UnixMilli()
		record.Headers = []kgo.RecordHeader{{Key: "ottla.deliver.at", Value: fmt.Append(nil, due)}}
	}
	return q.broker.produceBatch(ctx, records...)
}
