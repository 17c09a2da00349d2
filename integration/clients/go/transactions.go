package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

var franzProducers = map[string]*kgo.Client{}

// franzSessions holds the producers that are also members of a group.
var franzSessions = map[string]*kgo.GroupTransactSession{}

func (f franz) initProducer(c command) (err error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(f.address, ",")...), kgo.TransactionalID(c.ID),
		kgo.TransactionTimeout(time.Duration(c.TimeoutMs) * time.Millisecond),
	}
	if c.Group == "" {
		franzProducers[c.Producer], err = kgo.NewClient(options...)
	} else {
		options = append(options, kgo.ConsumerGroup(c.Group), kgo.ConsumeTopics(c.Topic),
			kgo.Balancers(kgo.RangeBalancer()), kgo.FetchMaxWait(50*time.Millisecond))
		if franzSessions[c.Producer], err = kgo.NewGroupTransactSession(options...); err == nil {
			franzProducers[c.Producer] = franzSessions[c.Producer].Client()
		}
	}
	if err == nil {
		_, _, err = franzProducers[c.Producer].ProducerID(context.Background())
	}
	return err
}

func (f franz) step(c command) (string, error) {
	ctx, client, session := context.Background(), franzProducers[c.Producer], franzSessions[c.Producer]
	end := kgo.TransactionEndTry(c.Step == "commit")
	switch c.Step {
	case "init":
		return "", f.initProducer(c)
	case "begin":
		if session != nil {
			return "", session.Begin()
		}
		return "", client.BeginTransaction()
	case "send":
		return "", client.ProduceSync(ctx, &kgo.Record{Topic: c.Topic, Value: []byte(c.Value)}).FirstErr()
	case "consume":
		fetches := session.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		return string(fetches.Records()[0].Value), nil
	case "commit", "abort":
		if session == nil {
			return "", client.EndTransaction(ctx, end)
		}
		committed, err := session.End(ctx, end)
		if err == nil && committed != bool(end) {
			err = errors.New("aborted instead of committed")
		}
		return "", err
	}
	client.Close()
	return "", nil
}

func (f franz) values(c command) (found []string, err error) {
	level := kgo.ReadUncommitted()
	if c.Isolation == "read_committed" {
		level = kgo.ReadCommitted()
	}
	client, err := f.client(kgo.ConsumeTopics(c.Topic), kgo.FetchIsolationLevel(level))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for !slices.Contains(found, c.Last) && err == nil {
		fetches := client.PollFetches(context.Background())
		fetches.EachRecord(func(r *kgo.Record) { found = append(found, string(r.Value)) })
		err = fetches.Err()
	}
	return found, err
}

var saramaProducers = map[string]sarama.SyncProducer{}

func (s saramaClient) step(c command) (value string, err error) {
	producer := saramaProducers[c.Producer]
	switch c.Step {
	case "init":
		config := *s.config
		config.Net.MaxOpenRequests = 1
		config.Producer.Idempotent = true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Producer.Transaction.ID = c.ID
		config.Producer.Transaction.Timeout = time.Duration(c.TimeoutMs) * time.Millisecond
		saramaProducers[c.Producer], err = sarama.NewSyncProducer(s.address, &config)
	case "begin":
		err = producer.BeginTxn()
	case "send":
		message := &sarama.ProducerMessage{Topic: c.Topic, Value: sarama.StringEncoder(c.Value)}
		_, _, err = producer.SendMessage(message)
	case "consume":
		var message *sarama.ConsumerMessage
		if message, err = s.next(c); err == nil {
			value, err = string(message.Value), producer.AddMessageToTxn(message, c.Group, nil)
		}
	case "commit":
		err = producer.CommitTxn()
	case "abort":
		err = producer.AbortTxn()
	case "close":
		err = producer.Close()
	}
	return value, err
}

// next reads the record at the group's committed offset.
func (s saramaClient) next(c command) (next *sarama.ConsumerMessage, err error) {
	admin, err := sarama.NewClusterAdmin(s.address, s.config)
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	for {
		// This request does not wait for pending offsets unless it is asked to.
		request := sarama.NewOffsetFetchRequest(s.config.Version, c.Group, map[string][]int32{c.Topic: {0}})
		request.RequireStable = true
		coordinator, err := admin.Coordinator(c.Group)
		if err != nil {
			return nil, err
		}
		offsets, err := coordinator.FetchOffset(request)
		if err != nil {
			return nil, err
		}
		if block := offsets.GetBlock(c.Topic, 0); block != nil && block.Err == sarama.ErrNoError {
			err = s.scan(c, max(block.Offset, 0), func(m *sarama.ConsumerMessage) bool { next = m; return true })
			return next, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// scan passes the records from an offset on to take, until that returns true.
func (s saramaClient) scan(c command, offset int64, take func(*sarama.ConsumerMessage) bool) error {
	config := *s.config
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	if c.Isolation == "read_committed" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer(s.address, &config)
	if err != nil {
		return err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(c.Topic, 0, offset)
	if err != nil {
		return err
	}
	for message := range partition.Messages() {
		if take(message) {
			break
		}
	}
	return partition.Close()
}

func (s saramaClient) values(c command) (found []string, err error) {
	err = s.scan(c, 0, func(message *sarama.ConsumerMessage) bool {
		found = append(found, string(message.Value))
		return slices.Contains(found, c.Last)
	})
	return found, err
}
