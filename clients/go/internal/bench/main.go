//go:build unix

// Command bench pushes and handles jobs, for `cargo xtask bench apps`. Its argument and its output are JSON objects.
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const (
	queue      = "jobs"
	group      = "g"
	backlogMax = 200
	// customers is the number of customer keys of a kind.
	customers = 100
)

type job struct {
	N   int64  `json:"n"`
	Pad string `json:"pad"`
}

// A style is one way to use the library.
type style struct {
	preset string
	send   func(context.Context, job) error
	worker *queen.Worker
}

// kinds uses an unordered kind of job with customer keys.
func kinds(client *queen.Client, options queen.WorkerOptions, handle func()) style {
	kind := queen.Kind[job, struct{}]{
		Name: "bench.job", Queue: queue,
		Key: func(j job) string { return fmt.Sprint("customer-", j.N%customers) },
	}
	handler := kind.Handle(func(context.Context, *queen.Job[job]) (struct{}, error) {
		handle()
		return struct{}{}, nil
	})
	send := func(ctx context.Context, j job) error {
		_, err := kind.Enqueue(ctx, client, j, queen.EnqueueOptions{})
		return err
	}
	return style{"jobs", send, queen.NewKindWorker(client, group, []queen.KindHandler{handler}, queen.KindWorkerOptions{WorkerOptions: options})}
}

// plain pushes messages to ordered partitions.
func plain(client *queen.Client, options queen.WorkerOptions, handle func(), partitions int64) style {
	handler := func(context.Context, *queen.Job[job]) error {
		handle()
		return nil
	}
	send := func(ctx context.Context, j job) error {
		_, err := client.Push(ctx, queen.Message{Queue: queue, Partition: fmt.Sprint("customer-", j.N%partitions), Data: j})
		return err
	}
	return style{"recommended", send, queen.NewWorker(client, queue, group, handler, options)}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func main() {
	var given struct {
		Host, Style     string
		Port, Callers   int
		Partitions      int64
		WarmUp, Seconds int
	}
	must(json.Unmarshal([]byte(os.Args[1]), &given))
	ctx := context.Background()
	client, err := queen.New([]string{fmt.Sprintf("http://%s:%d", given.Host, given.Port)}, queen.Options{})
	must(err)

	var pushed, handled atomic.Int64
	backlog := make(chan struct{}, backlogMax)
	handle := func() {
		handled.Add(1)
		<-backlog
	}
	options := queen.WorkerOptions{Concurrency: given.Callers}
	var chosen style
	switch given.Style {
	case "kinds":
		chosen = kinds(client, options, handle)
	case "plain":
		chosen = plain(client, options, handle, given.Partitions)
	default:
		log.Fatalf(`unknown style %q: use "kinds" or "plain"`, given.Style)
	}
	must(client.Configure(ctx, queue, map[string]any{"preset": chosen.preset}))
	go func() { must(chosen.worker.Run(ctx)) }()
	for range given.Callers {
		go func() {
			for pad := make([]byte, 110); ; {
				backlog <- struct{}{}
				rand.Read(pad)
				must(chosen.send(ctx, job{pushed.Add(1), hex.EncodeToString(pad)}))
			}
		}()
	}

	time.Sleep(time.Duration(given.WarmUp) * time.Second)
	before, began, cpu := handled.Load(), time.Now(), cpuTime()
	time.Sleep(time.Duration(given.Seconds) * time.Second)
	total := handled.Load()
	jobs := float64(total - before)
	result := map[string]any{"rate": jobs / time.Since(began).Seconds(), "cpuUs": (cpuTime() - cpu).Seconds() * 1e6 / jobs, "jobs": total}
	must(json.NewEncoder(os.Stdout).Encode(result))
}
