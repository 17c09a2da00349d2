// Command workloads measures transactions, log cleaning, TLS and groups on Ottla and Apache Kafka,
// by turns, with the franz-go client. benches/compare builds and runs it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// options are the command line's settings.
type options struct {
	rounds    int
	duration  time.Duration
	warmup    time.Duration
	megabytes int
	members   int
	delayed   int
	// java and kafkaTools, a class path, run Kafka's tools. They are empty without Kafka.
	java, kafkaTools string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	workloads := map[string]func(context.Context, []*broker, options) error{
		"transactions": transactions,
		"cleaning":     cleaning,
		"tls":          overTLS,
		"groups":       groups,
	}
	if len(os.Args) < 2 || workloads[os.Args[1]] == nil {
		return errors.New("name a workload: transactions, cleaning, tls or groups")
	}
	flags := flag.NewFlagSet("compare "+os.Args[1], flag.ExitOnError)
	rounds := flags.Int("rounds", 3, "measured turns of each broker")
	seconds := flags.Float64("seconds", 5, "length of a turn")
	warmup := flags.Float64("warmup", 20, "transactions, tls, groups: seconds of unmeasured load")
	megabytes := flags.Int("megabytes", 128, "cleaning, tls: size of the input before compression")
	members := flags.Int("members", 1000, "groups: idle members")
	delayed := flags.Int("delayed", 1_000_000, "groups: delayed records; 0 skips them")
	ottla := flags.String("ottla", "", "the ottla binary")
	port := flags.Int("port", 29092, "Ottla's port; Kafka has the next")
	kafkaData := flags.String("kafka-data", "", "the log directory of the Kafka command after --")
	kafkaTools := flags.String("kafka-tools", "", "the class path of Kafka's tools")
	stores := flags.String("stores", "", "use TLS, with the files that `ottla init` wrote here")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	if *rounds < 1 || *seconds <= 0 || *warmup < 0 || *megabytes < 1 || *members < 1 {
		return errors.New("--rounds, --seconds, --megabytes and --members must be positive")
	}
	chosen := options{
		rounds:     *rounds,
		duration:   time.Duration(*seconds * float64(time.Second)),
		warmup:     time.Duration(*warmup * float64(time.Second)),
		megabytes:  *megabytes,
		members:    *members,
		delayed:    *delayed,
		java:       flags.Arg(0),
		kafkaTools: *kafkaTools,
	}

	scratch, err := os.MkdirTemp("", "ottla-compare.")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	brokers := []*broker{ottlaBroker(*ottla, *port, scratch, *stores)}
	if flags.NArg() > 0 {
		brokers = append(brokers, kafkaBroker(flags.Args(), *port+1, *kafkaData, scratch))
	}
	for _, b := range brokers {
		if *stores != "" {
			if b.tls, err = trusting(filepath.Join(*stores, "ca.crt")); err != nil {
				return err
			}
		}
		defer b.stop()
		if err := b.start(ctx); err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
	}
	return workloads[os.Args[1]](ctx, brokers, chosen)
}

// byTurns calls turn for each broker in each round. The broker that goes first alternates.
func byTurns(brokers []*broker, rounds int, turn func(b *broker) error) error {
	order := slices.Clone(brokers)
	for range rounds {
		for _, b := range order {
			if err := turn(b); err != nil {
				return fmt.Errorf("%s: %w", b.name, err)
			}
		}
		slices.Reverse(order)
	}
	return nil
}

// samples holds the values of one figure for each broker.
type samples map[*broker][]float64

func (s samples) add(b *broker, values ...float64) {
	s[b] = append(s[b], values...)
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

func printHeader(brokers []*broker) {
	line, rule := "| Figure |", "|---|"
	for _, b := range brokers {
		line, rule = line+" "+b.name+" |", rule+"---:|"
	}
	if len(brokers) == 2 {
		line, rule = line+" Ottla / Kafka |", rule+"---:|"
	}
	fmt.Printf("%s\n%s\n", line, rule)
}

// printRow prints the quantile q of each broker's samples.
func printRow(brokers []*broker, label string, s samples, q float64) {
	line := "| " + label + " |"
	for _, b := range brokers {
		line += fmt.Sprintf(" %.2f |", quantile(s[b], q))
	}
	if len(brokers) == 2 {
		line += fmt.Sprintf(" %.2f |", quantile(s[brokers[0]], q)/quantile(s[brokers[1]], q))
	}
	fmt.Println(line)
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
