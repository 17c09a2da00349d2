package groups

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	// librdkafka has neither renewal nor a record limit.
	withShareV2 = []library{java, franz}
	succeeded   = map[int32]int16{0: 0}
)

// mixed accepts, releases once, rejects and always releases the records 0, 1, 2 and 3 of each 4.
func mixed(r record) kgo.AckStatus {
	switch kind := r.ID % 4; {
	case kind == 2:
		return kgo.AckReject
	case kind == 3, kind == 1 && r.Count == 1:
		return kgo.AckRelease
	}
	return kgo.AckAccept
}

func TestAcceptReleaseRejectAndDeliveryLimit(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, settings{"share.delivery.count.limit": "3"}, nil)
		s.produce(s.records(4))
		m := s.worker(l, nil).work(mixed)
		s.awaitLag(0)
		s.awaitGroup("share Stable")
		m.close()
		s.equal("delivery counts", s.counts(), map[int][]int{0: {1}, 1: {1, 2}, 2: {1}, 3: {1, 2, 3}})
		s.awaitGroup("share Empty")
	})
}

func TestImplicitAcknowledgement(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(3, nil, nil)
		m := s.worker(l, settings{"share.acknowledgement.mode": "implicit"})
		s.repeat(func() {
			for _, d := range m.poll() {
				s.addDelivery(d)
			}
		})
		for range 3 {
			s.produce(s.records(900))
			s.awaitAll()
		}
		s.awaitLag(0)
	})
}

func TestExpiredLockPassesTheRecordOn(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, settings{
			"share.record.lock.duration.ms": "2000", "share.delivery.count.limit": "10"}, nil)
		s.produce(s.records(1))
		slow := s.worker(l, nil)
		held := slow.take()
		other := s.newSession("other")
		s.await("the second delivery", true, func() any {
			// franz-go prefetches, so it may take the second delivery itself.
			got := fmt.Sprint(other.acquire())
			return got == "[0-0:2]" || got == "[0-0:3]"
		})
		s.equal("a late acknowledgement", slow.acknowledge(held, acceptAll)[0],
			kerr.InvalidRecordState.Code)
		s.awaitLag(1)
	})
}

func TestRenewalOutlastsTheLock(t *testing.T) {
	withEach(t, withShareV2, func(s *scenario, l library) {
		s.createQueue(1, settings{"share.record.lock.duration.ms": "10000"}, nil)
		s.produce(s.records(1))
		m := s.worker(l, nil)
		held := m.take()
		s.worker(franz, nil).work(acceptAll)
		for ; time.Since(held[0].received) < 12*time.Second; time.Sleep(time.Second) {
			s.equal("a renewal", m.acknowledge(held, always(kgo.AckRenew)), succeeded)
		}
		s.equal("accepting", m.acknowledge(held, acceptAll), succeeded)
		s.awaitLag(0)
		for _, d := range s.deliveries() {
			s.equal("another member got the record", d.member != m, false)
		}
	})
}

func TestRecordLimitSplitsABatch(t *testing.T) {
	withEach(t, withShareV2, func(s *scenario, l library) {
		s.createQueue(1, nil, nil)
		s.produce(s.records(20))
		m := s.worker(l, settings{"share.acquire.mode": "record_limit", "max.poll.records": "3"})
		held := m.take()
		s.equal("records in a poll", len(held), 3)
		s.worker(librdkafka, nil).work(acceptAll)
		// The first member may have fetched ahead once.
		s.await("the rest of the batch", true, func() any { return len(s.ids()) >= 14 })
		s.equal("accepting", m.acknowledge(held, acceptAll), succeeded)
		m.work(acceptAll)
		s.awaitAll()
	})
}

// Clients acknowledge an acquired offset that the response lacks as a gap, which loses the record.
func TestByteLimitLosesNothing(t *testing.T) {
	withEach(t, withShareV2, func(s *scenario, l library) {
		s.createQueue(3, nil, nil)
		plain := s.newClient(kgo.ProducerBatchCompression(kgo.NoCompression()))
		for _, count := range []int{3, 60, 9, 9, 9, 60, 3} {
			s.ok(plain.ProduceSync(ctx, s.records(count)...).FirstErr())
		}
		s.worker(l, settings{"fetch.max.bytes": "1000"}).work(acceptAll)
		s.awaitAll()
		s.awaitLag(0)
	})
}

func TestReadCommitted(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, settings{"share.isolation.level": "read_committed"}, nil)
		producer := s.newClient(kgo.TransactionalID(s.name), kgo.TransactionTimeout(*patience))
		begin := func() {
			s.ok(producer.BeginTransaction())
			s.ok(producer.ProduceSync(ctx, s.records(2)...).FirstErr())
		}
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
			begin()
			s.ok(producer.EndTransaction(ctx, end))
		}
		begin()
		s.produce(s.records(1))
		s.worker(l, nil).work(acceptAll)
		s.await("records before the open transaction", []int{0, 1, 4, 5}, func() any { return s.ids() })
		s.ok(producer.EndTransaction(ctx, kgo.TryAbort))
		s.produce(s.records(1))
		s.await("records after its abort", []int{0, 1, 4, 5, 8, 9}, func() any { return s.ids() })
		s.awaitLag(0)
	})
}

func TestCompactedOffsetsAreSkipped(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, nil, settings{
			"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
		for _, keys := range []string{"aab", "cde", "ee", "abcfe", "z"} {
			records := s.records(len(keys))
			for i, r := range records {
				r.Key = []byte{keys[i]}
			}
			time.Sleep(150 * time.Millisecond) // Lets the segment roll.
			s.produce(records)
		}
		s.await("the first records after compaction", "4 8", func() any {
			reader := must(kgo.NewClient(franzOptions(kgo.ConsumeTopics(s.name))...))
			defer reader.Close()
			next := func() int { return idOf(reader.PollRecords(ctx, 1).Records()[0]) }
			return fmt.Sprint(next(), next())
		})
		s.worker(l, nil).work(acceptAll)
		s.await("records", []int{4, 8, 9, 10, 11, 12, 13}, func() any { return s.ids() })
		s.awaitLag(0)
	})
}

func TestMoreWorkersThanPartitions(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, nil, nil)
	var workers []*member
	for _, l := range append(libraries, libraries...) {
		workers = append(workers, s.worker(l, nil).work(acceptAll))
	}
	stop := s.repeat(func() {
		s.produce(s.records(2))
		time.Sleep(100 * time.Millisecond)
	})
	s.awaitProgress(workers...)
	stop()
	s.awaitAll()
}

func TestClosingReleasesRecords(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createQueue(1, nil, nil)
		s.produce(s.records(1))
		m := s.worker(l, nil)
		m.take()
		m.close()
		s.worker(franz, nil).work(acceptAll)
		s.awaitAll()
	})
}

func TestLagResetAndDeletion(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, nil, nil)
	drain := func(want ...int) {
		s.Helper()
		m := s.worker(java, nil).work(acceptAll)
		s.await("all deliveries", want, func() any { return s.ids() })
		s.awaitLag(0)
		_, err := s.admin.DeleteGroup(ctx, s.name)
		s.equal("deleting a group with a member", err, kerr.NonEmptyGroup)
		m.close()
		s.awaitGroup("share Empty")
	}
	at := func(offset int64) kadm.Offsets {
		return kadm.OffsetsList{{Topic: s.name, At: offset}}.Offsets()
	}
	s.produce(s.records(3))
	drain(0, 1, 2)
	altered, err := s.admin.AlterShareGroupOffsets(ctx, s.name, at(1))
	s.ok(err)
	s.ok(altered.Error())
	drain(0, 1, 1, 2, 2)
	_, err = s.admin.DeleteGroup(ctx, s.name)
	s.ok(err)
	drain(0, 0, 1, 1, 1, 2, 2, 2)
	s.produce(s.records(5))
	s.awaitLag(5)
	_, err = s.admin.DeleteRecords(ctx, at(7))
	s.ok(err)
	drain(0, 0, 1, 1, 1, 2, 2, 2, 7)
}

func TestNewShareGroupStartsAtTheEnd(t *testing.T) {
	s := newScenario(t)
	s.createTopic(s.name, 1, nil)
	s.produce(s.records(5))
	s.worker(librdkafka, nil).work(acceptAll)
	s.await("a new record", true, func() any {
		s.produce(s.records(1))
		return len(s.ids()) > 0
	})
	s.equal("an old record was delivered", s.ids()[0] < 5, false)
}
