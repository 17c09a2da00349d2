package groups

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	kills = flag.Int("kills", 3, "how many brokers TestCluster kills")
	nodes = []int32{1, 2, 3}
)

// brokers has the process that runs the brokers pause, resume, kill or start some, and waits for it.
func brokers(action string, ids ...int32) {
	must(0, json.NewEncoder(os.Stdout).Encode(map[string]any{"action": action, "nodes": ids}))
	must(fmt.Scanln(new(string)))
}

// load is a consumer group and a share group, with a member of each library, on growing topics.
type load struct {
	group, queue       *scenario
	consumers, workers []*member
	deadLetters        string
	due                map[int]time.Time
	stopProducing      func()
}

func TestCluster(t *testing.T) {
	l := startLoad(t)
	l.awaitProgress()
	l.slowDownCommits()
	l.slowDownRebalances()
	for killed, round := 0, 0; killed < *kills; round++ {
		// One broker and two by turns; with two, the cluster has no quorum.
		victims := []int32{nodes[round%3], nodes[(round+1)%3]}[:min(1+round%2, *kills-killed)]
		killed += len(victims)
		l.killDuringRebalance(victims, round%len(libraries))
	}
	l.stopProducing()
	l.group.awaitAll()
	l.queue.awaitLag(0)
	// Finished records must stay finished when all state is loaded from disk.
	brokers("kill", nodes...)
	brokers("start", nodes...)
	l.queue.produce(l.queue.records(12))
	l.queue.awaitLag(0)
	for _, m := range l.workers {
		m.close()
	}
	l.queue.checkNoneEarly(l.due)
	l.checkNoneLost()
	checkNoneReturned(l.queue)
	checkNoneReturned(l.group)
	t.Logf("%d kills, %d queued records, %d deliveries, %d changes of ownership",
		*kills, l.queue.produced, len(l.queue.ids()), len(l.group.changes()))
}

func startLoad(t *testing.T) *load {
	l := &load{group: named(t, "group"), queue: named(t, "queue"), due: map[int]time.Time{}}
	l.group.tolerant, l.queue.tolerant = true, true
	l.group.createTopic(l.group.name, 6, nil)
	topic, config := l.queue.deadLetters()
	l.deadLetters = topic
	l.queue.createQueue(3, config.with("share.delivery.count.limit", "3",
		"share.record.lock.duration.ms", "5000", "ottla.share.backoff.ms", "200"), delaying)
	for _, library := range libraries {
		l.consumers = append(l.consumers, l.group.join(library, nil))
		l.workers = append(l.workers, l.queue.worker(library, nil).work(mixed))
	}
	l.group.awaitBalance(l.consumers...)
	l.stopProducing = l.queue.repeat(func() {
		records := l.queue.records(13)
		for i, r := range records[:4] {
			l.due[idOf(r)] = delay(r, time.Duration(i+1)*time.Second)
		}
		l.queue.produce(append(records, l.group.records(6)...))
		time.Sleep(300 * time.Millisecond)
	})
	return l
}

func (l *load) awaitProgress() {
	l.group.awaitBalance(l.consumers...)
	l.group.awaitProgress(l.consumers...)
	l.queue.awaitProgress(l.workers...)
}

// stalled runs actions while the coordinator cannot commit, because one of its followers is paused.
func (l *load) stalled(members []*member, action func(int, *member)) {
	coordinator := l.group.admin.FindGroupCoordinators(ctx, l.group.name)[l.group.name]
	l.group.ok(coordinator.Err)
	follower := coordinator.NodeID%3 + 1
	brokers("pause", follower)
	var actions sync.WaitGroup
	for i, m := range members {
		actions.Go(func() { action(i, m) })
	}
	time.Sleep(3 * time.Second)
	brokers("resume", follower)
	actions.Wait()
}

// slowDownCommits puts a slow OffsetCommit ahead of each member's heartbeat.
func (l *load) slowDownCommits() {
	s := l.group
	for _, m := range l.consumers {
		m.pause()
		for _, d := range m.take() {
			s.addDelivery(d)
		}
	}
	before := len(s.changes())
	l.stalled(l.consumers, func(_ int, m *member) {
		s.equal("a slow commit", m.call(request{Do: "commit"}).Error, "")
		m.consume(request{Do: "commit"})
	})
	l.awaitProgress()
	s.equal("changes of ownership after slow commits", s.changes()[before:], "[]")
}

// slowDownRebalances delays the responses that take and that give partitions.
func (l *load) slowDownRebalances() {
	s, guests := l.group, make([]*member, 3)
	l.stalled(guests, func(i int, _ *member) { guests[i] = s.join(librdkafka, nil) })
	s.awaitBalance(slices.Concat(l.consumers, guests)...)
	l.stalled(guests, func(_ int, m *member) { m.close() })
	l.awaitProgress()
	for _, c := range s.changes() {
		s.equal(c.member.library+" was fenced in a slow rebalance", c.Kind == "lost", false)
	}
}

// killDuringRebalance replaces one member of the consumer group, and kills while the new one joins.
func (l *load) killDuringRebalance(victims []int32, replaced int) {
	s := l.group
	s.await("replicas out of sync", 0, func() any {
		topics, err := s.admin.ListTopicsWithInternal(ctx)
		if err != nil {
			return err
		}
		missing := 0
		topics.EachPartition(func(p kadm.PartitionDetail) { missing += len(nodes) - len(p.ISR) })
		return missing
	})
	l.consumers[replaced].close()
	s.awaitBalance(slices.Delete(slices.Clone(l.consumers), replaced, replaced+1)...)
	l.consumers[replaced] = s.join(libraries[replaced], nil)
	time.Sleep(rand.N(800 * time.Millisecond))
	start := time.Now()
	brokers("kill", victims...)
	if len(victims) == 1 {
		l.awaitProgress()
	}
	brokers("start", victims...)
	l.awaitProgress()
	s.Logf("killed %v: the round took %v", victims, time.Since(start))
}

// checkNoneLost requires that a worker accepted each record, or that it is a dead letter. A kill
// may have swallowed the confirmation of an acceptance.
func (l *load) checkNoneLost() {
	s := l.queue
	finished, letters := map[int]bool{}, s.follow(l.deadLetters)
	for _, d := range s.deliveries() {
		finished[d.ID] = finished[d.ID] || d.verdict == kgo.AckAccept
	}
	s.await("records neither accepted nor dead-lettered", "[]", func() any {
		for _, letter := range letters() {
			finished[idOf(letter)] = true
		}
		return slices.DeleteFunc(upTo(s.produced), func(id int) bool { return finished[id] })
	})
}

// checkNoneReturned fails if a record came again after it was finished with a confirmation. The
// exception is a copy that a worker may have prefetched before that, under a lock that it then lost.
func checkNoneReturned(s *scenario) {
	for id, all := range s.byID() {
		last := slices.IndexFunc(all, func(d delivery) bool {
			return d.confirmed && d.verdict != kgo.AckRelease
		})
		if last < 0 {
			continue
		}
		for _, d := range all[last+1:] {
			s.Logf("%s: record %d came to %s %v after %s had finished it", s.name, id,
				d.member.library, d.received.Sub(all[last].answered), all[last].member.library)
			if d.Count == 0 || d.previousPoll.After(all[last].answered) {
				s.Fail()
			}
		}
	}
}
