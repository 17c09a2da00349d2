package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

type order struct {
	ID int `avro:"id" json:"id"`
	At struct {
		City string `avro:"city" json:"city"`
	} `avro:"at" json:"at"`
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect[T comparable](found, wanted T) {
	if found != wanted {
		panic(fmt.Sprintf("found %v, wanted %v", found, wanted))
	}
}

// useRegistry reads order 1 from the topics avro and json with franz-go, and writes order 3.
func useRegistry(url, bootstrap string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	registry := must(sr.NewClient(sr.URLs(url)))
	for _, topic := range []string{"avro", "json"} {
		latest := must(registry.SchemaByVersion(ctx, topic+"-value", -1))
		expect(must(registry.CreateSchema(ctx, latest.Subject, latest.Schema)).ID, latest.ID)
		used := latest.References[0]
		expect(must(registry.SchemaReferences(ctx, used.Subject, used.Version))[0].ID, latest.ID)
		encode, decode := json.Marshal, json.Unmarshal
		if latest.Type == sr.TypeAvro {
			avro.MustParse(must(registry.SchemaTextByVersion(ctx, used.Subject, used.Version)))
			schema := avro.MustParse(must(registry.SchemaTextByID(ctx, latest.ID)))
			encode = func(it any) ([]byte, error) { return avro.Marshal(schema, it) }
			decode = func(data []byte, it any) error { return avro.Unmarshal(schema, data, it) }
		}
		var serde sr.Serde
		serde.Register(latest.ID, order{}, sr.EncodeFn(encode), sr.DecodeFn(decode))
		client := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic)))
		var read order
		expect(serde.Decode(client.PollRecords(ctx, 1).Records()[0].Value, &read), nil)
		read.ID += 2
		record := kgo.Record{Topic: topic, Value: serde.MustEncode(read)}
		expect(client.ProduceSync(ctx, &record).FirstErr(), nil)
		client.Close()
	}
	administer(ctx, registry)
}

func administer(ctx context.Context, registry *sr.Client) {
	const subject = "go/a b"
	schema := sr.Schema{Type: sr.TypeProtobuf, Schema: "message A { optional int32 a = 1; }"}
	created := must(registry.CreateSchema(ctx, subject, schema))
	expect(must(registry.LookupSchema(ctx, subject, schema)).ID, created.ID)
	full := sr.SetCompatibility{Level: sr.CompatFull}
	expect(registry.SetCompatibility(ctx, full, subject)[0].Err, nil)
	expect(registry.Compatibility(ctx, subject)[0].Level, sr.CompatFull)
	expect(registry.ResetCompatibility(ctx, subject)[0].Err, nil)
	schema.Schema = "message A { optional string a = 1; }"
	expect(must(registry.CheckCompatibility(ctx, subject, -1, schema)).Is, false)
	expect(registry.SetMode(ctx, sr.ModeReadOnly, subject)[0].Mode, sr.ModeReadOnly)
	expect(registry.ResetMode(ctx, subject)[0].Err, nil)
	expect(len(must(registry.SupportedTypes(ctx))), 3)
	expect(must(registry.DeleteSubject(ctx, subject, sr.SoftDelete))[0], 1)
	expect(must(registry.DeleteSubject(ctx, subject, sr.HardDelete))[0], 1)
}
