package groups

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// history holds what the members of a group have seen.
type history struct {
	mutex     sync.Mutex
	delivered []delivery
	changed   []memberChange
}

// delivery is a record that a poll returned, with the outcome of its commit or acknowledgement.
type delivery struct {
	record
	member                   *member
	verdict                  kgo.AckStatus
	confirmed                bool
	received, sent, answered time.Time
	// previousPoll is the earliest time at which the client can have prefetched the record.
	previousPoll time.Time
}

type memberChange struct {
	change
	member *member
}

func (h *history) addDelivery(d delivery) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.delivered = append(h.delivered, d)
}

func (h *history) addChanges(m *member, changes []change) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	for _, c := range changes {
		h.changed = append(h.changed, memberChange{c, m})
	}
}

// revokeRest ends a closed member's ownership at a time, or at its last callback if that is later.
func (h *history) revokeRest(m *member, micros int64) {
	for _, c := range h.changes() {
		if c.member == m {
			micros = max(micros, c.Micros)
		}
	}
	for _, partition := range m.owned() {
		h.addChanges(m, []change{{"revoked", partition, micros}})
	}
}

// changes returns all changes of ownership, oldest first.
func (h *history) changes() []memberChange {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return slices.SortedStableFunc(slices.Values(h.changed), func(a, b memberChange) int {
		return cmp.Compare(a.Micros, b.Micros)
	})
}

// deliveries returns all deliveries, oldest first.
func (h *history) deliveries() []delivery {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return slices.SortedStableFunc(slices.Values(h.delivered), func(a, b delivery) int {
		return a.received.Compare(b.received)
	})
}

// byID returns the deliveries of each record, oldest first.
func (h *history) byID() map[int][]delivery {
	found := map[int][]delivery{}
	for _, d := range h.deliveries() {
		found[d.ID] = append(found[d.ID], d)
	}
	return found
}

// ids returns the id of each delivery, sorted.
func (h *history) ids() (ids []int) {
	for _, d := range h.deliveries() {
		ids = append(ids, d.ID)
	}
	slices.Sort(ids)
	return ids
}

// counts returns the delivery counts with which each record has arrived.
func (h *history) counts() any {
	counts := map[int][]int{}
	for _, d := range h.deliveries() {
		counts[d.ID] = append(counts[d.ID], d.Count)
	}
	return counts
}

// awaitAll waits until every record was delivered; without faults, exactly once.
func (s *scenario) awaitAll() {
	s.Helper()
	s.await("records delivered", s.produced, func() any { return len(s.byID()) })
	if !s.tolerant {
		s.equal("deliveries", len(s.ids()), s.produced)
	}
}

// awaitBalance waits until each member owns an equal part of the partitions.
func (s *scenario) awaitBalance(members ...*member) {
	s.Helper()
	want := slices.Repeat([]int{s.partitions / len(members)}, len(members))
	s.await("partitions per member", want, func() any {
		var counts []int
		for _, m := range members {
			counts = append(counts, len(m.owned()))
		}
		return counts
	})
}

// checkOwners fails if a partition was assigned before its owner had given it up. It runs at the
// end of every scenario.
func (s *scenario) checkOwners() {
	owners := map[string]*member{}
	for _, c := range s.changes() {
		owner := owners[c.Partition]
		if c.Kind == "assigned" {
			if owner != nil && owner != c.member {
				s.Errorf("%s got %s at %v while %s owned it",
					c.member.library, c.Partition, time.UnixMicro(c.Micros), owner.library)
			}
			owners[c.Partition] = c.member
		} else if owner == c.member {
			delete(owners, c.Partition)
		}
		if c.Kind == "lost" && !s.tolerant {
			s.Errorf("%s was fenced and lost %s", c.member.library, c.Partition)
		}
	}
}
