package groups

import (
	"flag"
	"slices"
	"testing"
	"time"
)

var jobCount = flag.Int("jobs", 200, "how many jobs TestOttlaBlamesOnlyCrashingJobs produces")

// crashesWorker is true for one job in 200, in one partition after another.
func crashesWorker(id int) bool { return id%200 == 77 }

func hasCrashingJob(polled []delivery) bool {
	return slices.ContainsFunc(polled, func(d delivery) bool { return crashesWorker(d.ID) })
}

// Each library has a worker that hangs, one that keeps closing, and one that restarts after a crash.
// An error that a client reports fails the test.
func TestOttlaBlamesOnlyCrashingJobs(t *testing.T) {
	s := newScenario(t)
	topic, config := s.deadLetters()
	s.createQueue(3, config.with(
		"share.record.lock.duration.ms", "15000", "ottla.share.backoff.ms", "100"), nil)
	for s.produced < max(*jobCount/2, 200) {
		s.produce(s.records(50))
	}
	for _, l := range libraries {
		s.worker(l, settings{"max.poll.records": "20"}).take()
	}
	var stops []func()
	for _, l := range libraries {
		stops = append(stops, s.keepCrashing(l), s.keepClosing(l))
	}
	for ; s.produced < *jobCount; time.Sleep(500 * time.Millisecond) {
		s.produce(s.records(50))
	}
	s.awaitLag(0)
	for _, stop := range stops {
		stop()
	}

	crashing := slices.DeleteFunc(upTo(s.produced), func(id int) bool { return !crashesWorker(id) })
	s.equal("dead letters", s.readIDs(topic), crashing)
	accepted := s.byID()
	s.equal("jobs that were not accepted exactly once",
		slices.DeleteFunc(upTo(s.produced), func(id int) bool { return len(accepted[id]) == 1 }), crashing)
}

// keepCrashing runs a worker that dies without acknowledging its poll if that has a crashing job.
func (s *scenario) keepCrashing(l library) (stop func()) {
	var m *member
	var kill func()
	return s.repeat(func() {
		if m == nil {
			var isolated consumer
			isolated, kill = l.isolate()
			m = s.worker(library{name: l.name, connect: func() consumer { return isolated }}, nil)
			m.close = func() {}
		}
		if polled := m.poll(); hasCrashingJob(polled) {
			s.Logf("%s crashes with %d jobs, from %+v", l.name, len(polled), polled[0].record)
			kill()
			m = nil
		} else {
			m.accept(polled)
		}
	})
}

// keepClosing runs workers that accept some polls, and then close with jobs that they never started.
// None closes before it has had a job: librdkafka can hang if it closes while it gets its assignment.
func (s *scenario) keepClosing(l library) (stop func()) {
	var m *member
	return s.repeat(func() {
		if m == nil {
			m = s.worker(l, settings{"max.poll.records": "20"})
			m.close = func() {}
		}
		if polled := m.poll(); hasCrashingJob(polled) || len(polled) > 0 && polled[0].ID%4 == 0 {
			m.call(request{Do: "close"})
			m = nil
			time.Sleep(2 * time.Second)
		} else {
			m.accept(polled)
		}
	})
}

func (m *member) accept(polled []delivery) {
	if len(polled) == 0 {
		return
	}
	for _, code := range m.acknowledge(polled, acceptAll) {
		m.s.equal("an acknowledgement of "+m.library, code, 0)
	}
}

// readIDs returns the sorted ids of all records that a topic has now.
func (s *scenario) readIDs(topic string) (ids []int) {
	ends, err := s.admin.ListEndOffsets(ctx, topic)
	s.ok(err)
	count := int64(0)
	for _, end := range ends[topic] {
		count += end.Offset
	}
	records := s.follow(topic)
	s.await("the records of "+topic, count, func() any { return len(records()) })
	for _, r := range records() {
		ids = append(ids, idOf(r))
	}
	slices.Sort(ids)
	return ids
}
