package groups

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// franzConsumer executes requests with franz-go.
type franzConsumer struct {
	options []kgo.Opt
	client  *kgo.Client
	session *kgo.GroupTransactSession
	polled  []*kgo.Record
	// mutex guards next, to which the client's callbacks add.
	mutex sync.Mutex
	next  reply
}

// isolateFranz kills a consumer by closing its sockets, which is all that brokers see of a crash.
func isolateFranz() (consumer, func()) {
	var mutex sync.Mutex
	var sockets []net.Conn
	alive, die := context.WithCancel(ctx)
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		mutex.Lock()
		defer mutex.Unlock()
		socket, err := new(net.Dialer).DialContext(alive, network, address)
		if err == nil {
			sockets = append(sockets, socket)
		}
		return socket, err
	}
	f := &franzConsumer{options: []kgo.Opt{kgo.Dialer(dial), kgo.WithContext(alive)}}
	return f.call, func() {
		mutex.Lock()
		defer mutex.Unlock()
		for _, socket := range sockets {
			socket.Close()
		}
		die()
	}
}

func (f *franzConsumer) call(r request) (answer reply) {
	var err error
	var records []record
	switch r.Do {
	case "open":
		f.open(r.Topic, r.Config)
	case "poll":
		records, err = f.poll()
	case "commit":
		err = f.client.CommitRecords(ctx, f.polled...)
	case "copy":
		err = f.copy(r.Topic)
	case "acknowledge":
		for i, verdict := range r.Verdicts {
			f.polled[i].Ack(verdict)
		}
		err = f.client.FlushAcks(ctx)
	case "close":
		f.client.CloseAllowingRebalance()
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()
	answer, f.next = f.next, reply{}
	answer.Records = records
	if err != nil {
		answer.Error = err.Error()
	}
	return answer
}

func (f *franzConsumer) open(topic string, config settings) {
	options := append(franzOptions(f.options...), kgo.ConsumeTopics(topic))
	add := func(applies bool, more ...kgo.Opt) {
		if applies {
			options = append(options, more...)
		}
	}
	shares := config["share.acknowledgement.mode"] != ""
	limit, _ := strconv.Atoi(config["max.poll.records"])
	add(shares, kgo.ShareGroup(config["group.id"]), kgo.ShareAckCallback(f.acknowledged))
	add(limit > 0, kgo.ShareMaxRecords(int32(limit)))
	add(config["share.acquire.mode"] == "record_limit", kgo.ShareMaxRecordsStrict())
	bytes, _ := strconv.Atoi(config["fetch.max.bytes"])
	add(bytes > 0, kgo.FetchMaxBytes(int32(bytes)))
	add(!shares, kgo.ConsumerGroup(config["group.id"]), kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(f.report("assigned")),
		kgo.OnPartitionsRevoked(f.report("revoked")), kgo.OnPartitionsLost(f.report("lost")))
	add(strings.HasPrefix(topic, "^"), kgo.ConsumeRegex())
	add(config["group.protocol"] == "consumer", kgo.ServerSideBalancer())
	add(config["group.remote.assignor"] == "range", kgo.Balancers(kgo.RangeBalancer()))
	add(config["group.instance.id"] != "", kgo.InstanceID(config["group.instance.id"]))
	if id := config["transactional.id"]; id != "" {
		f.session = must(kgo.NewGroupTransactSession(append(options, kgo.TransactionalID(id))...))
		f.client = f.session.Client()
	} else {
		add(!shares, kgo.BlockRebalanceOnPoll())
		f.client = must(kgo.NewClient(options...))
	}
}

func (f *franzConsumer) poll() (records []record, err error) {
	f.client.AllowRebalance()
	short, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
	defer cancel()
	fetches := f.client.PollFetches(short)
	f.polled = fetches.Records()
	for _, r := range f.polled {
		records = append(records, record{r.Partition, idOf(r), int(r.DeliveryCount())})
	}
	if err = fetches.Err(); errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return records, err
}

func (f *franzConsumer) copy(topic string) error {
	if err := f.session.Begin(); err != nil {
		return err
	}
	failure := kgo.AbortingFirstErrPromise(f.client)
	for _, r := range f.polled {
		f.session.Produce(ctx, &kgo.Record{Topic: topic, Value: r.Value}, failure.Promise())
	}
	// After an abort, the session reads the records again.
	_, err := f.session.End(ctx, failure.Err() == nil)
	return errors.Join(err, failure.Err())
}

func (f *franzConsumer) acknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if f.next.Codes == nil {
		f.next.Codes = map[int32]int16{}
	}
	for _, result := range results {
		// The acknowledgements of a poll may travel in several requests; a failure prevails.
		code := f.next.Codes[result.Partition]
		if known := kerr.UnknownServerError; result.Err != nil {
			errors.As(result.Err, &known)
			code = known.Code
		}
		f.next.Codes[result.Partition] = code
	}
}

func (f *franzConsumer) report(kind string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		f.mutex.Lock()
		defer f.mutex.Unlock()
		for topic, partitions := range topics {
			for _, partition := range partitions {
				name := fmt.Sprint(topic, "-", partition)
				f.next.Changes = append(f.next.Changes, change{kind, name, time.Now().UnixMicro()})
			}
		}
	}
}
