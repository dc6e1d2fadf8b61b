// The calls with kinds of job that must not compile.
package queen_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const typedProgram = `package main

import (
	"context"

	queen "queen.invalid/queen.git/clients/go"
)

type Mail struct{ To string }
type Order struct{ To string }

var (
	send    = queen.Kind[Mail, int]{Key: func(mail Mail) string { return mail.To }}
	ctx     context.Context
	client  *queen.Client
	options queen.EnqueueOptions
)

func main() {
	send.Enqueue(ctx, client, Mail{To: "ada"}, options)
	send.Handle(func(context.Context, *queen.Job[Mail]) (int, error) { return 0, nil })
}
`

func TestWrongPayloadsAndResultsDoNotCompile(t *testing.T) {
	t.Parallel()
	calls := []string{
		`send.Enqueue(ctx, client, Mail{Too: "ada"}, options)`,
		`send.Enqueue(ctx, client, Order{To: "ada"}, options)`,
		`send.Enqueue(ctx, client, map[string]string{"To": "ada"}, options)`,
		`send.Submit(ctx, client, Order{}, options)`,
		`send.EnqueueTx(ctx, client.Begin(), Order{}, options)`,
		`send.Schedule(ctx, client, "daily", "0 3 * * *", "UTC", Order{})`,
		`send.Handle(func(context.Context, *queen.Job[Order]) (int, error) { return 0, nil })`,
		`send.Handle(func(context.Context, *queen.Job[Mail]) (string, error) { return "", nil })`,
		`var text string; text, _ = send.Job(client, "id", "").Result(ctx, "g"); _ = text`,
		`_ = queen.Kind[Mail, int]{Key: func(Order) string { return "" }}`,
		`_ = queen.Kind[Mail, int]{OnFailure: queen.Kind[Order, int]{}}`,
		`send.EnqueuePart(ctx, nil, Order{}, queen.PartOptions{})`,
	}
	program, first := typedProgram, strings.Count(typedProgram, "\n")+1
	for _, call := range calls {
		program += "func _() { " + call + " }\n"
	}
	file := filepath.Join(t.TempDir(), "main.go")
	ok(t, os.WriteFile(file, []byte(program), 0o600))
	output, err := exec.CommandContext(t.Context(), "go", "build", "-gcflags=-e", "-o", os.DevNull, file).CombinedOutput()
	for index, call := range calls {
		if !strings.Contains(string(output), fmt.Sprintf("main.go:%d:", first+index)) {
			t.Errorf("no error for %s: %v\n%s", call, err, output)
		}
	}
	if count := strings.Count(string(output), "main.go:"); count != len(calls) {
		t.Errorf("%d errors for %d calls:\n%s", count, len(calls), output)
	}
}
