package orders

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"
)

type broker struct {
	BootstrapServers string `json:"bootstrap_servers"`
	HTTPURL          string `json:"http_url"`
}

// startOttla runs a broker until the test ends. Each setting has the form key=value.
func startOttla(t testing.TB, settings ...string) broker {
	t.Helper()
	command := exec.Command("ottla", "start", "--ephemeral")
	for _, setting := range settings {
		command.Args = append(command.Args, "--override", setting)
	}
	command.Stderr = os.Stderr
	stdout, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The signal fails only if the broker has ended, which Wait reports.
		_ = command.Process.Signal(os.Interrupt)
		if err := command.Wait(); err != nil {
			t.Errorf("ottla: %v", err)
		}
	})
	var ready broker
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		t.Fatalf("ottla did not start: %v", err)
	}
	return ready
}
