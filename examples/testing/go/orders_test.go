// With ottla on PATH, run `go test`.
package orders

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestBillingSeesTheOrder(t *testing.T) {
	ottla := startOttla(t, "num.partitions=3")
	client, err := kgo.NewClient(
		kgo.SeedBrokers(ottla.BootstrapServers),
		kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	order := &kgo.Record{Topic: "orders", Value: []byte("one espresso")}
	if err := client.ProduceSync(ctx, order).FirstErr(); err != nil {
		t.Fatal(err)
	}
	fetches := client.PollFetches(ctx)
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "one espresso" {
		t.Fatalf("got %v, error %v", records, fetches.Err())
	}
}
