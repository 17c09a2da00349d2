package groups

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	ctx      = context.Background()
	patience = flag.Duration("patience", 3*time.Minute, "how long to wait for a condition")
)

// scenario is a test with a group and a topic of its own, which have the same name.
type scenario struct {
	*testing.T
	name       string
	partitions int
	topicID    [16]byte
	client     *kgo.Client
	admin      *kadm.Client
	// produced is the id of the next record.
	produced int
	// tolerant makes the errors that clients report no failures, for scenarios with faults.
	tolerant bool
	history
}

func franzOptions(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(strings.Split(flag.Arg(0), ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.MetadataMinAge(250*time.Millisecond), kgo.UnknownTopicRetries(-1))
}

func newScenario(t *testing.T) *scenario {
	t.Parallel()
	return named(t, strings.ReplaceAll(t.Name(), "/", "-"))
}

func named(t *testing.T, name string) *scenario {
	s := &scenario{T: t, name: fmt.Sprint(name, "-", os.Getpid())}
	s.client = s.newClient()
	s.admin = kadm.NewClient(s.client)
	s.admin.SetTimeoutMillis(int32(patience.Milliseconds()))
	t.Cleanup(s.checkOwners)
	return s
}

func (s *scenario) newClient(options ...kgo.Opt) *kgo.Client {
	client := must(kgo.NewClient(franzOptions(options...)...))
	s.Cleanup(client.Close)
	return client
}

func (s *scenario) ok(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// equal compares the printed forms of two values.
func (s *scenario) equal(what string, got, want any) {
	s.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.Errorf("%s: got %.400s, want %.400s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

// await polls until get returns a value that prints like want.
func (s *scenario) await(what string, want any, get func() any) {
	s.Helper()
	for start := time.Now(); ; time.Sleep(min(50*time.Millisecond+time.Since(start)/10, time.Second)) {
		got := fmt.Sprint(get())
		if got == fmt.Sprint(want) {
			return
		}
		if time.Since(start) > *patience {
			s.Fatalf("%s: still %.400s, want %.400s", what, got, fmt.Sprint(want))
		}
	}
}

func (s *scenario) createTopic(name string, partitions int, config settings) {
	s.Helper()
	pointers := map[string]*string{}
	for key, value := range config {
		pointers[key] = &value
	}
	created, err := s.admin.CreateTopic(ctx, int32(partitions), -1, pointers, name)
	s.ok(err)
	if name == s.name {
		s.partitions, s.topicID = partitions, created.ID
	}
	s.await("the leaders of a new topic", true, func() any {
		ends, err := s.admin.ListEndOffsets(ctx, name)
		return err == nil && ends.Error() == nil && len(ends[name]) == partitions
	})
}

// createQueue creates the topic, and makes the share group read it from the start.
func (s *scenario) createQueue(partitions int, group, topic settings) {
	s.Helper()
	s.equal("setting up the group", s.configure(group.with("share.auto.offset.reset", "earliest")), 0)
	s.createTopic(s.name, partitions, topic)
}

// configure changes the group's settings and returns the error code.
func (s *scenario) configure(config settings) int16 {
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: s.name}
	for key, value := range config {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value})
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = append(alter.Resources, resource)
	response, err := alter.RequestWith(ctx, s.client)
	s.ok(err)
	return response.Resources[0].ErrorCode
}

// with returns a copy that also has these pairs of name and value, unless it sets them itself.
func (config settings) with(pairs ...string) settings {
	all := settings{}
	for i := 0; i < len(pairs); i += 2 {
		all[pairs[i]] = pairs[i+1]
	}
	maps.Copy(all, config)
	return all
}

// records returns records of 100 bytes with the next ids, for one partition after another.
func (s *scenario) records(count int) (records []*kgo.Record) {
	for range count {
		records = append(records, &kgo.Record{Topic: s.name,
			Partition: int32(s.produced % s.partitions), Value: fmt.Appendf(nil, "%100d", s.produced)})
		s.produced++
	}
	return records
}

func idOf(r *kgo.Record) int {
	return must(strconv.Atoi(strings.TrimSpace(string(r.Value))))
}

func (s *scenario) produce(records []*kgo.Record) {
	s.Helper()
	s.ok(s.client.ProduceSync(ctx, records...).FirstErr())
}

// follow returns a function that gives the committed records of a topic that have arrived so far.
func (s *scenario) follow(topic string) func() []*kgo.Record {
	client := s.newClient(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	var all []*kgo.Record
	return func() []*kgo.Record {
		all = append(all, client.PollFetches(nil).Records()...)
		return all
	}
}

// awaitLag waits until the share group has this many unfinished records.
func (s *scenario) awaitLag(want int) {
	s.Helper()
	s.await("the lag", want, func() any {
		groups, err := s.admin.DescribeShareGroupOffsets(ctx, s.name)
		lag, known := int64(0), 0
		groups[s.name].Offsets.Each(func(it kadm.ShareOffset) {
			if it.Err == nil && it.Lag >= 0 {
				lag, known = lag+it.Lag, known+1
			}
		})
		if known < s.partitions {
			return fmt.Sprint(groups, err)
		}
		return lag
	})
}

// repeat calls step in the background until the returned function is called or the test ends.
func (s *scenario) repeat(step func()) (stop func()) {
	running, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() {
		for running.Err() == nil {
			step()
		}
	})
	stop = func() { cancel(); done.Wait() }
	s.Cleanup(stop)
	return stop
}

// upTo returns the numbers from 0 to count - 1.
func upTo(count int) (numbers []int) {
	for i := range count {
		numbers = append(numbers, i)
	}
	return numbers
}
