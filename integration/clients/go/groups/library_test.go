// Package groups runs the same scenarios on consumer and share groups with Java, librdkafka and
// franz-go. The test group_protocol starts the brokers and runs it as
//
//	groups -java COMMAND -librdkafka COMMAND -test.run PATTERN HOST:PORT
//
// Each COMMAND is a JSON array. It prints a port, serves one consumer on each connection to that
// port, in JSON lines of request and reply, and exits at the end of its input.
package groups

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// settings have the names that Kafka gives them.
type settings map[string]string

type request struct {
	// Do is open, poll or close, or for the records of the last poll commit, acknowledge or copy.
	// A copy writes them to Topic and commits their offsets, in one transaction.
	Do string
	// Topic is a pattern if it starts with ^.
	Topic    string
	Config   settings
	Verdicts []kgo.AckStatus
}

type reply struct {
	Error   string
	Records []record
	Changes []change
	// Codes holds the error code of each partition's acknowledgements.
	Codes map[int32]int16
}

type record struct {
	Partition int32
	// ID is the number in the record's value, and Count its delivery count.
	ID, Count int
}

// change says that a rebalance callback reported a partition as assigned, revoked or lost.
type change struct {
	Kind, Partition string
	Micros          int64
}

// consumer executes a request in a client library.
type consumer func(request) reply

type library struct {
	name    string
	connect func() consumer
	// isolate returns a consumer that shares nothing with others, and a function that kills it.
	isolate func() (consumer, func())
}

var (
	java       = remote("java")
	librdkafka = remote("librdkafka")
	franz      = library{"franz", func() consumer { return new(franzConsumer).call }, isolateFranz}
	libraries  = []library{java, librdkafka, franz}
)

// remote is a library in another process, which starts at its first use.
func remote(name string) library {
	command := flag.String(name, "", "the command that serves this library")
	shared := sync.OnceValue(func() *server { return startServer(*command) })
	connect := func() consumer { return shared().connect() }
	return library{name, connect, func() (consumer, func()) {
		own := startServer(*command)
		return own.connect(), own.kill
	}}
}

// server is a process that serves the consumers of a library.
type server struct {
	process *exec.Cmd
	port    int
	// input stays open, and the server alive, until this process ends.
	input io.Closer
}

func startServer(command string) *server {
	var words []string
	must(0, json.Unmarshal([]byte(command), &words))
	s := &server{process: exec.Command(words[0], words[1:]...)}
	s.process.Stderr = os.Stderr
	s.input = must(s.process.StdinPipe())
	output := must(s.process.StdoutPipe())
	must(0, s.process.Start())
	must(fmt.Fscanln(output, &s.port))
	go io.Copy(os.Stderr, output)
	return s
}

func (s *server) connect() consumer {
	socket := must(net.Dial("tcp", fmt.Sprint("127.0.0.1:", s.port)))
	requests, replies := json.NewEncoder(socket), json.NewDecoder(socket)
	return func(r request) (answer reply) {
		must(0, requests.Encode(r))
		must(0, replies.Decode(&answer))
		return answer
	}
}

func (s *server) kill() {
	must(0, s.process.Process.Kill())
	_ = s.process.Wait() // The error is the signal.
}

// must is for failures of the test's own set-up, after which no scenario can go on.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// withEach runs a scenario with each library, in parallel.
func withEach(t *testing.T, all []library, run func(*scenario, library)) {
	t.Parallel()
	for _, l := range all {
		t.Run(l.name, func(t *testing.T) { run(newScenario(t), l) })
	}
}
