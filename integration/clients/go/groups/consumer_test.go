package groups

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var rejoins = flag.Int("rejoins", 2, "how often each busy member joins")

func (s *scenario) awaitGroup(typeAndState string) {
	s.Helper()
	s.await("the listed group", typeAndState, func() any {
		listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, s.client)
		s.ok(err)
		for _, group := range listed.Groups {
			if group.Group == s.name {
				return strings.ToLower(group.GroupType) + " " + group.GroupState
			}
		}
		return "missing"
	})
}

// settle waits until the members share the partitions and have read new records from all of them.
func (s *scenario) settle(members ...*member) {
	s.Helper()
	s.awaitBalance(members...)
	s.produce(s.records(3 * s.partitions))
	s.awaitAll()
}

func TestConsumersHandOverPartitionsAndOffsets(t *testing.T) {
	t.Parallel()
	for _, assignor := range []string{"uniform", "range"} {
		t.Run(assignor, func(t *testing.T) {
			s := newScenario(t)
			s.createTopic(s.name, 6, nil)
			var members []*member
			for _, l := range libraries {
				members = append(members, s.join(l, settings{"group.remote.assignor": assignor}))
				s.settle(members...)
			}
			s.awaitGroup("consumer Stable")
			described, err := s.admin.DescribeConsumerGroups(ctx, s.name)
			s.ok(err)
			s.equal("the assignor", described[s.name].AssignorName, assignor)
			s.equal("described partitions", len(described.AssignedPartitions()[s.name]), 6)
			for ; len(members) > 0; members = members[1:] {
				s.settle(members...)
				members[0].close()
			}
			s.awaitGroup("consumer Empty")
			_, err = s.admin.DeleteGroup(ctx, s.name)
			s.ok(err)
			s.awaitGroup("missing")
		})
	}
}

func TestPatternFollowsTopics(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createTopic(s.name, 1, nil)
		s.createTopic(s.name+"-other", 1, nil)
		m := s.subscribe(l, "^"+s.name+`(-\d+)?$`, nil, request{Do: "commit"})
		s.settle(m)
		s.createTopic(s.name+"-7", 1, nil)
		want := []string{s.name + "-0", s.name + "-7-0"}
		s.await("partitions with a new topic", want, func() any { return m.owned() })
		_, err := s.admin.CreatePartitions(ctx, 1, s.name+"-7")
		s.ok(err)
		s.await("a new partition", append(want, s.name+"-7-1"), func() any { return m.owned() })
	})
}

func TestStaticMemberRestartsWithoutRebalance(t *testing.T) {
	withEach(t, []library{java, librdkafka}, restartStaticMember)
}

// franz-go leaves without its instance id, which Kafka rejects.
func TestOttlaRestartsAStaticMemberOfFranzGo(t *testing.T) {
	restartStaticMember(newScenario(t), franz)
}

func restartStaticMember(s *scenario, l library) {
	s.createTopic(s.name, 4, nil)
	static := settings{"group.instance.id": "one"}
	first, other := s.join(l, static), s.join(franz, nil)
	s.settle(first, other)
	owned, before := first.owned(), len(s.changes())
	first.close()
	s.produce(s.records(8))
	second := s.join(l, static)
	s.settle(second, other)
	s.equal("partitions after the restart", second.owned(), owned)
	for _, c := range s.changes()[before:] {
		s.equal("the other member was disturbed", c.member == other, false)
	}
}

// Java and librdkafka rebalance eagerly as classic members, and franz-go cooperatively.
func TestLiveMigrationBothWays(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createTopic(s.name, 6, nil)
		classic := settings{"group.protocol": "classic", "heartbeat.interval.ms": "500"}
		first := s.join(l, classic)
		s.settle(first)
		s.awaitGroup("classic Stable")
		modern := s.join(l, nil)
		s.awaitBalance(first, modern)
		s.awaitGroup("consumer Stable")
		s.settle(first, modern)
		second := s.join(l, classic)
		s.awaitBalance(first, modern, second)
		s.awaitGroup("consumer Stable")
		s.settle(first, modern, second)
		modern.close()
		s.awaitGroup("classic Stable")
		s.settle(first, second)
	})
}

func TestTransactionsCopyExactlyOnceThroughRebalances(t *testing.T) {
	s := newScenario(t)
	output := s.name + "-copy"
	s.createTopic(s.name, 6, nil)
	s.createTopic(output, 1, nil)
	stop := s.repeat(func() {
		s.produce(s.records(6))
		time.Sleep(250 * time.Millisecond)
	})
	var members []*member
	for _, l := range libraries {
		config := settings{
			"transactional.id": fmt.Sprint(s.name, l.name), "isolation.level": "read_committed"}
		members = append(members, s.subscribe(l, s.name, config, request{Do: "copy", Topic: output}))
		s.awaitBalance(members...)
		s.awaitProgress(members...)
	}
	members[0].close()
	s.awaitBalance(members[1:]...)
	stop()
	copied := s.follow(output)
	s.await("the copy", upTo(s.produced), func() any {
		var ids []int
		for _, r := range copied() {
			ids = append(ids, idOf(r))
		}
		slices.Sort(ids)
		return ids
	})
}

// awaitProgress waits until each member has finished a record that it got after this call.
func (s *scenario) awaitProgress(members ...*member) {
	s.Helper()
	start := time.Now()
	for _, m := range members {
		s.await("progress of "+m.library+" in "+s.name, true, func() any {
			return slices.ContainsFunc(s.deliveries(), func(d delivery) bool {
				return d.member == m && d.confirmed && d.received.After(start)
			})
		})
	}
}

// Short heartbeat intervals let assignments overtake each other while a member is busy.
func TestBusyMembersComeAndGo(t *testing.T) {
	withEach(t, libraries, func(s *scenario, l library) {
		s.createTopic(s.name, 12, nil)
		stop := s.repeat(func() {
			s.produce(s.records(12))
			time.Sleep(300 * time.Millisecond)
		})
		var members sync.WaitGroup
		for range 4 {
			members.Go(func() {
				for range *rejoins {
					m := s.join(l, nil)
					for range 1 + rand.N(3) {
						time.Sleep(rand.N(time.Second))
						m.pause()
						time.Sleep(rand.N(time.Second))
						m.consume(request{Do: "commit"})
					}
					m.close()
				}
			})
		}
		members.Wait()
		stop()
		s.settle(s.join(l, nil))
	})
}

// Until librdkafka has applied an assignment, its heartbeats list the previous one. Kafka takes
// that for a revocation, which its longer interval makes rare.
func TestOttlaKeepsAnUnconfirmedPartition(t *testing.T) {
	s := newScenario(t)
	s.createTopic(s.name, 2, nil)
	assigned := func(h *heartbeat) (count int) {
		response, err := h.RequestWith(ctx, s.client)
		s.ok(err)
		h.MemberEpoch = response.MemberEpoch
		if response.Assignment != nil && len(response.Assignment.Topics) > 0 {
			count = len(response.Assignment.Topics[0].Partitions)
		}
		return count
	}
	slow, next := s.joining("slow"), s.joining("next")
	s.await("the first assignment", 2, func() any { return assigned(slow) })
	for range 3 {
		s.equal("partitions that the first member may be about to read", assigned(next), 0)
		assigned(slow)
	}
}
