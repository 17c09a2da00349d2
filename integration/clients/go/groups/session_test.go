package groups

import (
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// session is a share session on partition 0 that sends only the requests a scenario asks for.
type session struct {
	s      *scenario
	leader kmsg.Requestor
	member string
	epoch  int32
}

type ackBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

func span(first, last int64, types ...int8) ackBatch {
	return ackBatch{FirstOffset: first, LastOffset: last, AcknowledgeTypes: types}
}

// memberID turns a name into the UUID that Kafka expects.
func memberID(name string) string {
	id := md5.Sum([]byte(name))
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// newSession joins the group and waits for an assignment. The session opens with its first fetch.
func (s *scenario) newSession(name string) *session {
	beat := kmsg.ShareGroupHeartbeatRequest{
		GroupID: s.name, MemberID: memberID(name), SubscribedTopicNames: []string{s.name}}
	s.await("an assignment", true, func() any {
		response, err := beat.RequestWith(ctx, s.client)
		s.ok(err)
		beat.MemberEpoch = response.MemberEpoch
		return response.Assignment != nil && len(response.Assignment.TopicPartitions) > 0
	})
	// By default franz-go soon closes an idle connection, which ends the session.
	client := s.newClient(kgo.ConnIdleTimeout(15 * time.Minute))
	return &session{s: s, leader: client.SeedBrokers()[0], member: beat.MemberID}
}

// fetch returns the ranges that it acquires as first-last:count, or the error.
func (h *session) fetch(edit func(*kmsg.ShareFetchRequest)) any {
	fetch := kmsg.ShareFetchRequest{GroupID: &h.s.name, MemberID: &h.member,
		ShareSessionEpoch: h.epoch, MaxWaitMillis: 100, MinBytes: 1, MaxBytes: 1 << 20,
		MaxRecords: 500, BatchSize: 500, Topics: []kmsg.ShareFetchRequestTopic{
			{TopicID: h.s.topicID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}}
	edit(&fetch)
	response, err := fetch.RequestWith(ctx, h.leader)
	h.s.ok(err)
	if response.ErrorCode != 0 {
		return kerr.ErrorForCode(response.ErrorCode)
	}
	h.epoch++
	var ranges []string
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if code := cmp.Or(p.ErrorCode, p.AcknowledgeErrorCode); code != 0 {
				return kerr.ErrorForCode(code)
			}
			for _, r := range p.AcquiredRecords {
				ranges = append(ranges, fmt.Sprint(r.FirstOffset, "-", r.LastOffset, ":", r.DeliveryCount))
			}
		}
	}
	return ranges
}

func (h *session) acquire() any {
	return h.fetch(func(*kmsg.ShareFetchRequest) {})
}

func (h *session) acknowledge(batches ...ackBatch) error {
	partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: batches}}
	request := kmsg.ShareAcknowledgeRequest{
		GroupID: &h.s.name, MemberID: &h.member, ShareSessionEpoch: h.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: h.s.topicID, Partitions: partitions}}}
	response, err := request.RequestWith(ctx, h.leader)
	h.s.ok(err)
	if response.ErrorCode != 0 {
		return kerr.ErrorForCode(response.ErrorCode)
	}
	h.epoch++
	return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
}
