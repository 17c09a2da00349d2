package groups

import (
	"flag"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// member is a consumer in the group of a scenario, whose history records what it sees.
type member struct {
	s        *scenario
	library  string
	consumer consumer
	polledAt time.Time
	// pause ends the member's poll loop, and close also leaves the group.
	pause, close func()
}

func (s *scenario) open(l library, topic string, config settings) *member {
	m := &member{s: s, library: l.name, consumer: l.connect(), pause: func() {}}
	config = config.with("bootstrap.servers", flag.Arg(0), "group.id", s.name)
	if failure := m.call(request{Do: "open", Topic: topic, Config: config}).Error; failure != "" {
		s.Fatal(failure)
	}
	m.close = sync.OnceFunc(func() {
		m.pause()
		closing := time.Now().UnixMicro()
		m.call(request{Do: "close"})
		// franz-go's last callback omits what it was about to revoke when it was closed.
		if l.name == franz.name || l.name == librdkafka.name {
			s.revokeRest(m, closing)
		}
	})
	s.Cleanup(func() { m.close() })
	return m
}

func (m *member) call(r request) reply {
	answer := m.consumer(r)
	// Closed during a rebalance, librdkafka leaves the group before it calls back to revoke, so the
	// next owner can report first. The ownership ends with revokeRest instead.
	if r.Do == "close" && m.library == librdkafka.name {
		answer.Changes = slices.DeleteFunc(answer.Changes, func(c change) bool {
			return c.Kind == "revoked"
		})
	}
	m.s.addChanges(m, answer.Changes)
	if answer.Error != "" {
		m.s.Logf("%s, %s: %s", m.library, r.Do, answer.Error)
		if !m.s.tolerant {
			m.s.Fail()
		}
		time.Sleep(time.Second) // A fatal error comes again at once.
	}
	return answer
}

func (m *member) poll() (polled []delivery) {
	previous := m.polledAt
	m.polledAt = time.Now()
	for _, r := range m.call(request{Do: "poll"}).Records {
		polled = append(polled, delivery{record: r, member: m, previousPoll: previous, received: time.Now()})
	}
	return polled
}

// join starts a member of the consumer group, which commits after each poll.
func (s *scenario) join(l library, config settings) *member {
	return s.subscribe(l, s.name, config, request{Do: "commit"})
}

// subscribe starts a member of the consumer group, which executes finish after each poll.
func (s *scenario) subscribe(l library, topic string, config settings, finish request) *member {
	m := s.open(l, topic, config.with("group.protocol", "consumer",
		"auto.offset.reset", "earliest", "enable.auto.commit", "false"))
	return m.consume(finish)
}

// consume polls in the background.
func (m *member) consume(finish request) *member {
	m.pause = m.s.repeat(func() {
		if polled := m.poll(); len(polled) > 0 {
			confirmed := m.call(finish).Error == ""
			for _, d := range polled {
				d.confirmed, d.answered = confirmed, time.Now()
				m.s.addDelivery(d)
			}
		}
	})
	return m
}

// worker opens a member of the share group, which does not poll yet.
func (s *scenario) worker(l library, config settings) *member {
	return s.open(l, s.name, config.with("share.acknowledgement.mode", "explicit"))
}

// policy decides how a record is acknowledged.
type policy func(record) kgo.AckStatus

func always(verdict kgo.AckStatus) policy {
	return func(record) kgo.AckStatus { return verdict }
}

var acceptAll = always(kgo.AckAccept)

// work polls and acknowledges in the background.
func (m *member) work(decide policy) *member {
	m.pause = m.s.repeat(func() {
		if polled := m.poll(); len(polled) > 0 {
			for _, code := range m.acknowledge(polled, decide) {
				if !m.s.tolerant {
					m.s.equal("an acknowledgement of "+m.library, code, 0)
				}
			}
		}
	})
	return m
}

// take polls until there are records.
func (m *member) take() (polled []delivery) {
	m.s.Helper()
	m.s.await("records for "+m.library, true, func() any {
		polled = m.poll()
		return len(polled) > 0
	})
	return polled
}

// acknowledge answers the last poll, and returns the error code of each partition.
func (m *member) acknowledge(polled []delivery, decide policy) map[int32]int16 {
	var verdicts []kgo.AckStatus
	for _, d := range polled {
		verdicts = append(verdicts, decide(d.record))
	}
	sent := time.Now()
	codes := m.call(request{Do: "acknowledge", Verdicts: verdicts}).Codes
	for i, d := range polled {
		code, known := codes[d.Partition]
		d.verdict, d.sent, d.answered, d.confirmed = verdicts[i], sent, time.Now(), known && code == 0
		m.s.addDelivery(d)
	}
	return codes
}

// owned returns the partitions that the member's callbacks have left it with.
func (m *member) owned() []string {
	owned := map[string]bool{}
	for _, c := range m.s.changes() {
		if c.member == m {
			owned[c.Partition] = c.Kind == "assigned"
		}
	}
	maps.DeleteFunc(owned, func(_ string, owns bool) bool { return !owns })
	return slices.Sorted(maps.Keys(owned))
}
