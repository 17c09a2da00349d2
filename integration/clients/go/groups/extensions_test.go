package groups

// The scenarios named TestOttla… need features that Kafka 4.4 lacks.

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	delaying  = settings{"ottla.delayed.delivery.enable": "true"}
	longLocks = settings{"share.record.lock.duration.ms": "7200000"}
)

func addHeader(r *kgo.Record, key string, value any) {
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: key, Value: fmt.Append(nil, value)})
}

// delay returns the time for which it schedules a record.
func delay(r *kgo.Record, by time.Duration) time.Time {
	due := time.Now().Add(by).UnixMilli()
	addHeader(r, "ottla.deliver.at", due)
	return time.UnixMilli(due)
}

// deadLetters creates a dead-letter topic, and returns its name and the group's settings for it.
func (s *scenario) deadLetters() (string, settings) {
	topic := "dlq." + s.name
	s.createTopic(topic, 2, settings{"errors.deadletterqueue.group.enable": "true"})
	return topic, settings{
		"errors.deadletterqueue.topic.name": topic, "errors.deadletterqueue.copy.record.enable": "true"}
}

// hold acquires the only record of the queue in a session that, unlike a client, never prefetches.
func (s *scenario) hold() *session {
	holder := s.newSession("holder")
	s.await("the held record", "[0-0:1]", holder.acquire)
	return holder
}

func TestOttlaProgressesBehindASlowRecord(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, longLocks.with("share.partition.max.record.locks", "100"), nil)
		s.produce(s.records(1))
		holder := s.hold()
		s.worker(l, nil).work(acceptAll)
		for range 10 {
			s.produce(s.records(250))
		}
		s.await("the other records", upTo(s.produced)[1:], func() any { return s.ids() })
		s.awaitLag(1)
		s.equal("accepting the slow record", holder.acknowledge(span(0, 0, 1)), nil)
		s.awaitLag(0)
	})
}

func TestOttlaServesAnIdleSessionOnlyWhileItFetches(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, longLocks, delaying)
	idle, other := s.newSession("idle"), s.newSession("other")
	fetchNothing := func() {
		for range 3 {
			s.await("an empty fetch", "[]", idle.acquire)
		}
	}
	waitForOne := func(r *kmsg.ShareFetchRequest) {
		r.MaxWaitMillis, r.MaxRecords = int32(patience.Milliseconds()), 1
	}
	awaitRecord := func(what, want string) {
		s.await(what, want, func() any { return idle.fetch(waitForOne) })
	}

	fetchNothing()
	s.produce(s.records(1))
	s.await("a record that arrives between fetches", "[0-0:1]", other.acquire)

	fetchNothing()
	s.equal("releasing it", other.acknowledge(span(0, 0, 2)), nil)
	awaitRecord("the released record", "[0-0:2]")

	records := s.records(2)
	fetchNothing()
	due := delay(records[0], time.Second)
	addHeader(records[1], "ottla.deliver.at", due.UnixMilli())
	s.produce(records)
	awaitRecord("the first due record", "[1-1:1]")
	awaitRecord("the second due record", "[2-2:1]")
}

func TestOttlaBacksOffByDeliveryCount(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1,
			settings{"ottla.share.backoff.ms": "1000", "share.delivery.count.limit": "3"}, nil)
		s.produce(s.records(4))
		s.worker(l, nil).work(mixed)
		s.await("delivery counts", map[int][]int{0: {1}, 1: {1, 2}, 2: {1}, 3: {1, 2, 3}}, s.counts)
		tries := s.byID()[3]
		for i, retry := range tries[1:] {
			// The broker counts in whole milliseconds.
			if pause := retry.received.Sub(tries[i].sent); pause < time.Second<<i-time.Millisecond {
				s.Errorf("retry %d came after %v", i+1, pause)
			}
		}
		s.awaitLag(0)
	})
}

func TestOttlaDelaysRecordsWithinACompressedBatch(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, nil, delaying)
		s.worker(l, nil).work(acceptAll)
		s.produce(s.records(1))
		s.awaitAll()
		records, due := s.records(6), map[int]time.Time{}
		for id, seconds := range map[int]time.Duration{1: 3600, 2: 3, 4: 2, 5: -60} {
			due[id] = delay(records[id-1], seconds*time.Second)
		}
		s.produce(records)
		s.await("delivery counts",
			map[int][]int{0: {1}, 2: {1}, 3: {1}, 4: {1}, 5: {1}, 6: {1}}, s.counts)
		s.checkNoneEarly(due)
		s.awaitLag(1)
	})
}

func (s *scenario) checkNoneEarly(due map[int]time.Time) {
	for _, d := range s.deliveries() {
		if d.received.Before(due[d.ID]) {
			s.Errorf("record %d arrived %v early", d.ID, due[d.ID].Sub(d.received))
		}
	}
}

func TestOttlaRejectsBadDelays(t *testing.T) {
	s := newScenario(t)
	s.createTopic(s.name, 1, delaying.with("retention.ms", "3600000"))
	for _, value := range []any{"", "soon", "1.5", 60000, "\xff", "99999999999999999999"} {
		records := s.records(1)
		addHeader(records[0], "ottla.deliver.at", value)
		err := s.client.ProduceSync(ctx, records...).FirstErr()
		s.equal(fmt.Sprint("a delay of ", value, ": ", err), errors.Is(err, kerr.InvalidRecord), true)
	}
	// A time beyond the retention does not fail the other records of its batch.
	good := s.records(2)
	addHeader(good[1], "ottla.deliver.at", time.Now().Add(2*time.Hour).UnixMilli())
	s.produce(good)
	s.equal("the offset after the rejections", good[0].Offset, 0)
}

func TestOttlaKeepsOrderPerKey(t *testing.T) {
	const keys = 7
	s := newScenario(t)
	s.createQueue(1,
		settings{"ottla.share.key.order.enable": "true", "ottla.share.backoff.ms": "50"}, nil)
	var workers []*member
	for _, l := range libraries {
		workers = append(workers, s.worker(l, nil).work(func(r record) kgo.AckStatus {
			return mixed(record{ID: r.ID % 3, Count: r.Count})
		}))
	}
	stop := s.repeat(func() {
		records := s.records(3 * keys)
		for i, r := range records {
			r.Key = fmt.Append(nil, i%keys)
		}
		s.produce(records)
		time.Sleep(time.Second)
	})
	s.awaitProgress(workers...)
	stop()
	s.await("records delivered", s.produced, func() any { return len(s.byID()) })
	s.awaitLag(0)
	all := s.byID()
	for id := keys; id < s.produced; id++ {
		earlier := all[id-keys]
		if all[id][0].received.Before(earlier[len(earlier)-1].sent) {
			s.Errorf("record %d arrived before record %d was finished", id, id-keys)
		}
	}
}

func TestOttlaBlocksAKeyBehindALockButNotBehindADelay(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, longLocks.with("ottla.share.key.order.enable", "true"), delaying)
	records := s.records(4)
	for i, r := range records {
		r.Key = []byte{"aabb"[i]}
	}
	delay(records[2], time.Hour)
	s.produce(records[:1])
	holder := s.hold()
	s.produce(records[1:])
	s.worker(java, nil).work(acceptAll)
	s.await("records of the free key", []int{3}, func() any { return s.ids() })
	s.equal("accepting", holder.acknowledge(span(0, 0, 1)), nil)
	s.await("records of both keys", []int{1, 3}, func() any { return s.ids() })
}

func TestOttlaDeadLettersKeepTheirHeaders(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		topic, config := s.deadLetters()
		s.createQueue(4, config.with("share.delivery.count.limit", "2"), nil)
		records := s.records(4)
		for id, r := range records {
			r.Key = fmt.Append(nil, id)
			addHeader(r, "trace", id)
		}
		s.produce(records)
		s.worker(l, nil).work(mixed)
		s.awaitLag(0)
		letters := s.follow(topic)
		s.await("dead letters", 2, func() any { return len(letters()) })
		for _, letter := range letters() {
			id, headers := idOf(letter), settings{}
			for _, header := range letter.Headers {
				headers[header.Key] = string(header.Value)
			}
			s.equal("key, header and partition",
				[]any{string(letter.Key), headers["trace"], letter.Partition}, []int{id, id, id % 2})
			for name, want := range map[string]any{
				"topic": s.name, "group": s.name, "partition": id, "offset": 0, "delivery.count": id - 1,
			} {
				s.equal(name, headers["__dlq.errors."+name], want)
			}
		}
	})
}

func TestOttlaArchivesOnlyAfterTheDeadLetterIsWritten(t *testing.T) {
	s := newScenario(t)
	topic, config := s.deadLetters()
	s.createQueue(1, config, nil)
	enable := func(value string) {
		altered, err := s.admin.AlterTopicConfigs(ctx,
			[]kadm.AlterConfig{{Name: "errors.deadletterqueue.group.enable", Value: &value}}, topic)
		s.ok(err)
		s.ok(altered[0].Err)
	}
	enable("false")
	s.produce(s.records(1))
	s.equal("rejecting", s.hold().acknowledge(span(0, 0, 3)), nil)
	s.produce(s.records(1))
	s.worker(franz, nil).work(acceptAll)
	s.await("the next record", []int{1}, func() any { return s.ids() })
	s.awaitLag(1)
	enable("true")
	letters := s.follow(topic)
	s.await("dead letters", 1, func() any { return len(letters()) })
	s.awaitLag(0)
}

func TestOttlaDescribesAConsumerGroupToClassicTools(t *testing.T) {
	s := newScenario(t)
	s.createTopic(s.name, 2, nil)
	s.awaitBalance(s.join(franz, nil))
	tool := kadm.NewClient(s.newClient(kgo.SoftwareNameAndVersion("tool", "1")))
	groups, err := tool.DescribeGroups(ctx, s.name)
	s.ok(err)
	s.equal("the state", groups[s.name].State, "Stable")
	s.equal("assigned partitions", len(groups.AssignedPartitions()[s.name]), 2)
}

func TestOttlaKeepsToMaxRecordsAndCountsNoDeliveryOnClose(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, longLocks, nil)
		s.produce(s.records(5))
		m := s.worker(l, settings{"max.poll.records": "2"})
		s.equal("records in a poll", len(m.take()), 2)
		m.close()
		s.worker(franz, nil).work(acceptAll)
		s.await("delivery counts", map[int][]int{0: {1}, 1: {1}, 2: {1}, 3: {1}, 4: {1}}, s.counts)
	})
}
