package groups

import (
	"fmt"
	"math"
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type heartbeat = kmsg.ConsumerGroupHeartbeatRequest

func (s *scenario) joining(name string) *heartbeat {
	return &heartbeat{Group: s.name, MemberID: memberID(name), RebalanceTimeoutMillis: 60000,
		SubscribedTopicNames: []string{s.name}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
}

func (s *scenario) committing(member string, epoch int32) kmsg.Request {
	return &kmsg.OffsetCommitRequest{Group: s.name, MemberID: member, Generation: epoch,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: s.name, TopicID: s.topicID,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1000}}}}}
}

func (s *scenario) resetting() kmsg.Request {
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: s.name,
		Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: s.name,
			Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)}}}
}

// expect sends a request and compares the first error in its response.
func (s *scenario) expect(what string, want error, request kmsg.Request) {
	s.Helper()
	response, err := s.client.SeedBrokers()[0].Request(ctx, request)
	s.ok(err)
	var code int16
	text := fmt.Sprintf("%+v", response)
	fmt.Sscanf(regexp.MustCompile(`ErrorCode:-?[1-9]\d*`).FindString(text), "ErrorCode:%d", &code)
	s.equal(what, kerr.ErrorForCode(code), want)
}

func TestBadConsumerRequestsChangeNothing(t *testing.T) {
	s := newScenario(t)
	s.createTopic(s.name, 1, nil)
	m := s.join(franz, settings{"group.instance.id": "one"})
	s.settle(m)
	before := must(s.admin.DescribeConsumerGroups(ctx, s.name))[s.name]
	id, epoch := before.Members[0].MemberID, before.Members[0].MemberEpoch
	for want, edits := range map[error][]func(*heartbeat){
		kerr.InvalidRequest: {
			func(h *heartbeat) { h.Group = "" },
			func(h *heartbeat) { h.MemberID = "" },
			func(h *heartbeat) { h.MemberEpoch = -3 },
			func(h *heartbeat) { h.InstanceID = new("") },
			func(h *heartbeat) { h.RebalanceTimeoutMillis = -1 },
			func(h *heartbeat) { h.SubscribedTopicNames = nil },
			func(h *heartbeat) { h.Topics = nil },
		},
		kerr.InvalidRegularExpression: {
			func(h *heartbeat) { h.SubscribedTopicRegex = new("[") },
			func(h *heartbeat) { h.MemberID, h.MemberEpoch, h.SubscribedTopicRegex = id, epoch, new("(") },
		},
		kerr.UnknownMemberID: {
			func(h *heartbeat) { h.MemberEpoch = epoch },
			func(h *heartbeat) { h.MemberEpoch = -1 },
		},
		kerr.GroupIDNotFound:      {func(h *heartbeat) { h.Group, h.MemberEpoch = "missing", 1 }},
		kerr.UnsupportedAssignor:  {func(h *heartbeat) { h.ServerAssignor = new("none") }},
		kerr.FencedMemberEpoch:    {func(h *heartbeat) { h.MemberID, h.MemberEpoch = id, epoch+1 }},
		kerr.UnreleasedInstanceID: {func(h *heartbeat) { h.InstanceID = new("one") }},
		kerr.FencedInstanceID:     {func(h *heartbeat) { h.InstanceID, h.MemberEpoch = new("one"), epoch }},
	} {
		for i, edit := range edits {
			request := s.joining("other")
			edit(request)
			s.expect(fmt.Sprint("heartbeat ", i), want, request)
		}
	}
	s.expect("a stale commit", kerr.StaleMemberEpoch, s.committing(id, 0))
	s.expect("a future commit", kerr.StaleMemberEpoch, s.committing(id, epoch+1))
	s.expect("a stranger's commit", kerr.UnknownMemberID, s.committing("other", epoch))
	s.expect("an administrator's commit", kerr.UnknownMemberID, s.committing("", -1))
	s.expect("a share member", kerr.GroupIDNotFound, &kmsg.ShareGroupHeartbeatRequest{
		GroupID: s.name, MemberID: memberID("other"), SubscribedTopicNames: []string{s.name}})
	s.expect("a share description", kerr.GroupIDNotFound,
		&kmsg.ShareGroupDescribeRequest{GroupIDs: []string{s.name}})
	s.expect("a share reset", kerr.GroupIDNotFound, s.resetting())
	after := must(s.admin.DescribeConsumerGroups(ctx, s.name))[s.name]
	s.equal("epoch and members", []any{after.Epoch, len(after.Members)}, []any{before.Epoch, 1})
	s.equal("the offset", must(s.admin.FetchOffsets(ctx, s.name))[s.name][0].At, s.produced)
	s.settle(m)
}

func TestBadShareGroupRequests(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, nil, nil)
	id := s.newSession("one").member
	beat := func(member string, epoch int32) kmsg.Request {
		return &kmsg.ShareGroupHeartbeatRequest{GroupID: s.name, MemberID: member, MemberEpoch: epoch}
	}
	s.expect("a wrong epoch", kerr.FencedMemberEpoch, beat(id, 99))
	s.expect("a stranger", kerr.UnknownMemberID, beat(memberID("other"), 1))
	s.expect("no subscription", kerr.InvalidRequest, beat(memberID("other"), 0))
	s.expect("a consumer", kerr.GroupIDNotFound, s.joining("other"))
	s.expect("a commit", kerr.GroupIDNotFound, s.committing("", -1))
	s.expect("a classic consumer", kerr.InconsistentGroupProtocol, &kmsg.JoinGroupRequest{
		Group: s.name, SessionTimeoutMillis: 30000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})
	s.expect("a consumer description", kerr.GroupIDNotFound,
		&kmsg.ConsumerGroupDescribeRequest{Groups: []string{s.name}})
	s.expect("a reset", kerr.NonEmptyGroup, s.resetting())
	for name, value := range (settings{"share.auto.offset.reset": "never",
		"share.record.lock.duration.ms": "1", "share.delivery.count.limit": "0"}) {
		s.equal(name, s.configure(settings{name: value}), kerr.InvalidConfig.Code)
	}
	s.equal("members", len(must(s.admin.DescribeShareGroups(ctx, s.name))[s.name].Members), 1)
}

func TestBadAcknowledgementsChangeNothing(t *testing.T) {
	s := newScenario(t)
	s.createQueue(1, nil, nil)
	s.ok(s.newClient(kgo.ProducerLinger(time.Second)).ProduceSync(ctx, s.records(4)...).FirstErr())
	owner, other := s.newSession("owner"), s.newSession("other")
	s.equal("before a fetch", owner.acknowledge(span(0, 0, 1)), kerr.InvalidShareSessionEpoch)
	s.await("records", "[0-3:1]", owner.acquire)
	s.equal("locked records", other.acquire(), "[]")
	s.equal("a foreign record", other.acknowledge(span(0, 0, 1)), kerr.InvalidRecordState)
	for _, batches := range [][]ackBatch{
		{span(1, 0, 1)}, {span(0, 0)}, {span(0, 0, 9)}, {span(0, 0, -1)}, {span(0, 0, 4)},
		{span(0, 2, 1, 1)}, {span(2, 2, 1), span(0, 0, 1)}, {span(0, 2, 1), span(1, 3, 1)},
		{span(0, math.MaxInt64, 1)}, {span(9, 9, 1)},
	} {
		s.equal(fmt.Sprint(batches), owner.acknowledge(batches...), kerr.InvalidRequest)
	}
	s.equal("accepting", owner.acknowledge(span(2, 2, 1)), nil)
	s.equal("a range with an accepted record", owner.acknowledge(span(0, 3, 3)), kerr.InvalidRecordState)
	s.equal("releasing", owner.acknowledge(span(0, 0, 2), span(3, 3, 2)), nil)
	s.await("released records", "[0-0:2 3-3:2]", other.acquire)

	type fetch = kmsg.ShareFetchRequest
	s.equal("a wrong epoch", owner.fetch(func(f *fetch) { f.ShareSessionEpoch += 5 }),
		kerr.InvalidShareSessionEpoch)
	s.equal("no session", owner.fetch(func(f *fetch) { f.MemberID = new(memberID("third")) }),
		kerr.ShareSessionNotFound)
	s.equal("no group", owner.fetch(func(f *fetch) { f.GroupID = nil }), kerr.InvalidRequest)
	s.equal("no member", owner.fetch(func(f *fetch) { f.MemberID = new("") }), kerr.InvalidRequest)
	s.equal("the remaining lock", owner.acknowledge(span(1, 1, 1)), nil)
	s.equal("a renewal that fetches", other.fetch(func(f *fetch) { f.IsRenewAck = true }),
		kerr.InvalidRequest)
	s.awaitLag(2)
}
