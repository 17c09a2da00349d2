// Command workloads runs one turn of a workload on a running broker, with the franz-go client, and
// prints its figures as JSON. benches/compare builds it, starts the brokers and alternates them.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"
)

// options are the command line's settings.
type options struct {
	duration                                                 time.Duration
	megabytes, producers, batch, members, groupSize, delayed int
	codecs                                                   bool
	kind                                                     string
	// java and kafkaTools, a class path, run Kafka's tools.
	java, kafkaTools string
}

// figures are the results of a turn, by name.
type figures map[string]float64

var workloads = map[string]func(context.Context, *broker, options) (figures, error){
	"transactions":     transactions,
	"cleaning":         cleaningCost,
	"cleaning-latency": producerLatency,
	"dump":             dumpFiles,
	"tls":              overTLS,
	"queue":            queueCost,
	"delayed":          delayedRecords,
	"handover":         timeJoins(handover),
	"first-record":     timeJoins(firstRecord),
	"idle":             idleCost,
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	if len(os.Args) < 2 || workloads[os.Args[1]] == nil {
		return errors.New("run benches/compare")
	}
	var o options
	var b broker
	flags := flag.NewFlagSet(os.Args[1], flag.ExitOnError)
	flags.StringVar(&b.address, "address", "", "the broker's address")
	flags.IntVar(&b.pid, "pid", 0, "the broker's process id")
	flags.StringVar(&b.data, "data", "", "the broker's log directory")
	flags.StringVar(&b.log, "log", "", "the file with Ottla's output; none for Kafka")
	ca := flags.String("ca", "", "use TLS, and trust the certificate in this file")
	seconds := flags.Float64("seconds", 10, "the length of the turn")
	flags.IntVar(&o.megabytes, "megabytes", 128, "cleaning, tls: the input before compression")
	flags.BoolVar(&o.codecs, "codecs", false, "cleaning: use all codecs by turns")
	flags.IntVar(&o.producers, "producers", 1, "transactions: concurrent producers")
	flags.IntVar(&o.batch, "batch", 1, "tls: bytes in a batch; queue: records in a batch")
	flags.IntVar(&o.members, "members", 1000, "idle: members of all groups")
	flags.IntVar(&o.groupSize, "group-size", 10, "idle: members of one group")
	flags.StringVar(&o.kind, "kind", "consumer", "idle: consumer or share")
	flags.IntVar(&o.delayed, "delayed", 1_000_000, "delayed: records")
	flags.StringVar(&o.java, "java", "java", "dump: the Java command")
	flags.StringVar(&o.kafkaTools, "kafka-tools", "", "dump: the class path of Kafka's tools")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	o.duration = time.Duration(*seconds * float64(time.Second))
	if err := b.connect(*ca); err != nil {
		return err
	}
	defer b.admin.Close()
	measured, err := workloads[os.Args[1]](ctx, &b, o)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(measured)
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

func milliseconds(since time.Time) float64 {
	return float64(time.Since(since)) / float64(time.Millisecond)
}

// waitFor polls until done reports true.
func waitFor(ctx context.Context, what string, limit time.Duration, done func() bool) error {
	for deadline := time.Now().Add(limit); !done(); time.Sleep(5 * time.Millisecond) {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %v for %s", limit, what)
		}
	}
	return nil
}
