package queentest

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"
)

const startTimeMax = time.Minute

// serving matches the log line that announces the HTTP listener, as text or as JSON.
var serving = regexp.MustCompile(`serving\W+address\W+(127\.0\.0\.1:\d+)\D`)

// StartBroker runs an empty node on a free loopback port until the test ends, and returns its URL.
// The program is that in QUEEN_BIN, or else queen in the path. Each setting is NAME=VALUE.
func StartBroker(t testing.TB, settings ...string) string {
	t.Helper()
	program, err := exec.LookPath(cmp.Or(os.Getenv("QUEEN_BIN"), "queen"))
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		t.Fatalf("cannot find the broker: %v; install it, or set QUEEN_BIN to its path", err)
	}
	node := exec.Command(program)
	node.Dir = t.TempDir()
	// The application's own variables, such as PORT, must not configure the node.
	node.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "PORT=0", "QUEEN_BIND_ADDR=127.0.0.1",
		"QUEEN_RAFT_DISK_HIGH_PCT=100", "QUEEN_RAFT_DIR=" + filepath.Join(node.Dir, "data"),
	}, settings...)
	log, err := os.Create(filepath.Join(node.Dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	node.Stdout, node.Stderr = log, log
	if err := node.Start(); err != nil {
		t.Fatalf("cannot start %s: %v", program, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- node.Wait() }()
	t.Cleanup(func() {
		if err := node.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
			t.Fatalf("cannot end the broker: %v", err)
		}
		<-ended
	})
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		// Checked first, so that the log has the reason.
		hasFailed := len(ended) > 0 || time.Since(began) > startTimeMax
		text, err := os.ReadFile(log.Name())
		if err != nil {
			t.Fatal(err)
		}
		if hasFailed {
			t.Fatalf("the broker did not start:\n%s", text)
		}
		if found := serving.FindSubmatch(text); found != nil {
			return "http://" + string(found[1])
		}
	}
}
