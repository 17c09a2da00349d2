package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The input of the cleaning workload. Each key is written about five times.
const (
	inputPartitions = 4
	chunkRecords    = 4000
	inputValueBytes = 200
	writesPerKey    = 5
	tombstoneEvery  = 20
)

// outcome says how a chunk is written.
type outcome int

const (
	plain outcome = iota
	commits
	aborts
)

// chunk is a run of records that one producer writes, in one transaction unless it is plain.
type chunk struct {
	outcome outcome
	records []kgo.Record
	// ends are the log end offsets after the chunk and its markers.
	ends []int64
}

// contents identifies the records of a topic, with their offsets and timestamps.
type contents struct {
	records, tombstones int
	digest              uint64
}

func (c *contents) add(record *kgo.Record) {
	hash := fnv.New64a()
	var numbers []byte
	for _, n := range []int64{int64(record.Partition), record.Offset, record.Timestamp.UnixMilli()} {
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(n))
	}
	hash.Write(numbers)
	hash.Write(record.Key)
	hash.Write(record.Value)
	c.records++
	c.digest += hash.Sum64()
	if record.Value == nil {
		c.tombstones++
	}
}

// input is what every broker is given to clean, and what must remain of it.
type input struct {
	chunks  []chunk
	cleaned contents
}

func (in *input) ends() []int64 {
	return in.chunks[len(in.chunks)-1].ends
}

func newInput(megabytes int) *input {
	random := rand.New(rand.NewPCG(1, 2))
	// Values are slices of random hexadecimal digits, which compress to about half or not at all.
	digits := make([]byte, 1<<22)
	for i := range digits {
		digits[i] = "0123456789abcdef"[random.IntN(16)]
	}
	outcomes := []outcome{plain, commits, plain, aborts, plain, plain}
	count := max(megabytes*1_000_000/inputValueBytes/chunkRecords, len(outcomes))
	keys, start := count*chunkRecords/writesPerKey, time.Now().Add(-time.Hour)
	in, ends := &input{}, make([]int64, inputPartitions)
	latest := make([]*kgo.Record, keys)
	for index := range count {
		next := chunk{outcome: outcomes[index%len(outcomes)], records: make([]kgo.Record, chunkRecords)}
		for i := range next.records {
			key, at := random.IntN(keys), random.IntN(len(digits)-inputValueBytes)
			record := &next.records[i]
			record.Key = fmt.Appendf(nil, "key-%012d", key)
			record.Partition = int32(key % inputPartitions)
			record.Offset = ends[record.Partition]
			record.Timestamp = start.Add(time.Duration(index*chunkRecords+i) * 100 * time.Microsecond)
			if random.IntN(tombstoneEvery) > 0 {
				record.Value = digits[at : at+inputValueBytes]
			}
			ends[record.Partition]++
			if next.outcome != aborts {
				latest[key] = record
			}
		}
		for partition := range ends {
			if next.outcome != plain {
				ends[partition]++
			}
			next.ends = append(next.ends, ends[partition])
		}
		in.chunks = append(in.chunks, next)
	}
	for _, record := range latest {
		if record != nil {
			in.cleaned.add(record)
		}
	}
	return in
}

// write produces the input, with the codecs by turns. It waits for each marker, so that the records
// get the same offsets on every broker.
func (in *input) write(
	ctx context.Context, b *broker, topic string, codecs []kgo.CompressionCodec,
) error {
	var idempotent, transactional []*kgo.Client
	for i, codec := range codecs {
		batching := []kgo.Opt{kgo.ProducerBatchCompression(codec), kgo.ManualFlushing(),
			kgo.ProducerBatchMaxBytes(64 << 10), kgo.MaxBufferedRecords(chunkRecords)}
		one, err := b.client(batching...)
		if err != nil {
			return err
		}
		defer one.Close()
		other, err := b.client(append(batching, kgo.TransactionalID(fmt.Sprint(topic, "-", i)))...)
		if err != nil {
			return err
		}
		defer other.Close()
		idempotent, transactional = append(idempotent, one), append(transactional, other)
	}
	for index, next := range in.chunks {
		client := transactional[index%len(codecs)]
		if next.outcome == plain {
			client = idempotent[index%len(codecs)]
		}
		if err := next.write(ctx, client, topic); err != nil {
			return err
		}
		if err := b.waitForEnds(ctx, topic, next.ends); err != nil {
			return err
		}
	}
	return nil
}

func (c *chunk) write(ctx context.Context, client *kgo.Client, topic string) error {
	if c.outcome != plain {
		if err := client.BeginTransaction(); err != nil {
			return err
		}
	}
	failure := kgo.AbortingFirstErrPromise(client)
	for _, record := range c.records {
		record.Topic = topic
		client.Produce(ctx, &record, failure.Promise())
	}
	if err := errors.Join(client.Flush(ctx), failure.Err()); err != nil || c.outcome == plain {
		return err
	}
	return client.EndTransaction(ctx, kgo.TransactionEndTry(c.outcome == commits))
}
