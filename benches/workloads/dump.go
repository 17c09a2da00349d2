package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// complaint matches the lines in which Kafka's dump-log reports a problem. It also reports gaps
// between offsets, which a compacted log is meant to have.
var complaint = regexp.MustCompile(`Mismatches|out of order|not found|isvalid: false|` +
	`invalid bytes|Exception|Ignoring unknown`)

// dumpFiles has Kafka's dump-log read all segments, indexes and producer snapshots of a stopped
// broker's topics, including the internal ones.
func dumpFiles(ctx context.Context, b *broker, o options) (figures, error) {
	in := newInput(o.megabytes)
	var files []string
	for _, suffix := range []string{"log", "index", "timeindex", "txnindex", "snapshot"} {
		// The pattern is valid, and leaves out the directories of deleted topics.
		found, _ := filepath.Glob(filepath.Join(b.data, "*-*[0-9]", "*."+suffix))
		files = append(files, found...)
	}
	dump := exec.CommandContext(ctx, o.java, "-XX:TieredStopAtLevel=1", "-cp", o.kafkaTools,
		"org.apache.kafka.tools.DumpLogSegments", "--print-data-log",
		"--files", strings.Join(files, ","))
	output, err := dump.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("dump-log: %w\n%s", err, output[max(len(output)-2000, 0):])
	}
	dumped, records := 0, 0
	for line := range bytes.Lines(output) {
		switch {
		case bytes.HasPrefix(line, []byte("Dumping ")):
			dumped++
		case bytes.Contains(line, []byte(" key: key-")):
			records++
		case complaint.Match(line):
			return nil, fmt.Errorf("dump-log: %s", line)
		}
	}
	if dumped != len(files) || records != in.cleaned.records {
		return nil, fmt.Errorf("dump-log read %d of %d files, and %d of %d records",
			dumped, len(files), records, in.cleaned.records)
	}
	return figures{"files": float64(dumped), "records": float64(records)}, nil
}
