package queen_test

import (
	"bufio"
	"cmp"
	"io"
	"net/http/httptrace"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	queen "queen.invalid/queen.git/clients/go"
)

// secureNode starts the program in QUEEN_BIN with TLS and tokens.
func secureNode(t *testing.T) (address, token, caFile string) {
	directory := t.TempDir()
	program := cmp.Or(os.Getenv("QUEEN_BIN"), "queen")
	command := func(name, arguments string) *exec.Cmd {
		command := exec.CommandContext(t.Context(), name, strings.Fields(arguments)...)
		command.Dir = directory
		command.Env = strings.Fields(`PORT=0 QUEEN_BIND_ADDR=127.0.0.1 QUEEN_RAFT_DIR=data QUEEN_RAFT_DISK_HIGH_PCT=100
			JWT_ENABLED=true JWT_SECRET=a-secret-that-only-this-test-uses QUEEN_TLS_CERT_FILE=crt QUEEN_TLS_KEY_FILE=key`)
		return command
	}
	ok(t, command("openssl", `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node
		-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -out crt -keyout key`).Run())
	created, err := command(program, "token create --subject app --role read-write").Output()
	ok(t, err)
	node := command(program, "")
	log, err := node.StderrPipe()
	ok(t, cmp.Or(err, node.Start()))
	// The end of the test's context kills it.
	t.Cleanup(func() { node.Wait() })
	serving := regexp.MustCompile(`serving address=(\S+)`)
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if found := serving.FindStringSubmatch(lines.Text()); found != nil {
			go io.Copy(io.Discard, log)
			return found[1], strings.TrimSpace(string(created)), filepath.Join(directory, "crt")
		}
	}
	t.Fatal("the node did not start")
	return
}

func TestFromEnvReachesASecureNode(t *testing.T) {
	address, token, caFile := secureNode(t)
	t.Setenv("QUEEN_URL", "\"https://"+address+", https://"+address+"/\"\r")
	t.Setenv("QUEEN_TOKEN", "'"+token+"'\r")
	t.Setenv("QUEEN_CA_FILE", caFile+"\r")
	client, err := queen.FromEnv(queen.Options{BatchSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	push(t.Context(), t, client, "q", 1)
	var isReused atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { isReused.Store(got.Reused) }}
	ok(t, client.Do(httptrace.WithClientTrace(t.Context(), trace), "GET", "/health", nil, nil))
	if !isReused.Load() {
		t.Error("the connection was not kept alive")
	}
	ok(t, client.Close(t.Context()))

	for name, value := range map[string]string{"QUEEN_URL": address, "QUEEN_TOKEN": "a\nb", "QUEEN_CA_FILE": "go.mod"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, value)
			if _, err := queen.FromEnv(queen.Options{}); err == nil || !strings.Contains(err.Error(), name) {
				t.Error(err)
			}
		})
	}
}
