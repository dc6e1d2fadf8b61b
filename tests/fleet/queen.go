//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

func startQueen(nodes, sharedLogs int, preset string) func(context.Context, *site) ([]string, error) {
	return func(ctx context.Context, at *site) (urls []string, err error) {
		ports, token := freePorts(2*nodes), rand.Text()
		var peers []string
		for n := range nodes {
			urls = append(urls, "http://127.0.0.1:"+ports[n])
			peers = append(peers, fmt.Sprintf("%d=127.0.0.1:%s/127.0.0.1:%s", n+1, ports[nodes+n], ports[n]))
		}
		for n := range nodes {
			env := []string{"QUEEN_BIND_ADDR=127.0.0.1", "PORT=" + ports[n], "QUEEN_RAFT_DIR=" + at.path("node", n)}
			if sharedLogs > 0 {
				env = append(env, fmt.Sprint("QUEEN_QLOG_SHARDS=", sharedLogs))
			}
			if nodes > 1 {
				env = append(env, "QUEEN_RAFT_REPLICATOR=openraft", fmt.Sprint("QUEEN_RAFT_NODE_ID=", n+1), "QUEEN_RAFT_TOKEN="+token,
					"QUEEN_RAFT_PEERS="+strings.Join(peers, ","), "QUEEN_RAFT_LISTEN=127.0.0.1:"+ports[nodes+n])
			}
			if err := at.start(at.command(env, *queenBin)); err != nil {
				return nil, err
			}
		}
		c, err := queen.New(urls, queen.Options{Deadline: time.Second})
		if err != nil {
			return nil, err
		}
		defer c.Close(ctx)
		for _, queue := range queueNames(queueCount) {
			create := func() error { return c.Configure(ctx, queue, map[string]any{"preset": preset}) }
			if err := await(ctx, patience, create); err != nil {
				return nil, err
			}
		}
		return urls, nil
	}
}

func queenEntries(ctx context.Context, urls []string) (int64, error) {
	c, err := queen.New(urls, queen.Options{})
	if err != nil {
		return 0, err
	}
	defer c.Close(ctx)
	var health struct{ Raft struct{ Commit int64 } }
	err = c.Do(ctx, "GET", "/health", nil, &health)
	return health.Raft.Commit, err
}

// kindsClient uses one unordered kind of job for each queue.
type kindsClient struct{ *queen.Client }

func connectKinds(urls []string, _ load) (client, error) {
	c, err := queen.New(urls, queen.Options{})
	return kindsClient{c}, err
}

func kindOf(queue string) queen.Kind[job, struct{}] {
	return queen.Kind[job, struct{}]{Name: "fleet.job", Queue: queue, Key: func(j job) string { return j.Customer }}
}

func (c kindsClient) push(ctx context.Context, queue string, j job) error {
	_, err := kindOf(queue).Enqueue(ctx, c.Client, j, queen.EnqueueOptions{})
	return err
}

func (c kindsClient) work(queues []string, handlers int, handle func(job)) (func(), error) {
	var kinds []queen.KindHandler
	for _, queue := range queues {
		kinds = append(kinds, kindOf(queue).Handle(func(_ context.Context, j *queen.Job[job]) (struct{}, error) {
			handle(j.Data)
			return struct{}{}, nil
		}))
	}
	options := queen.KindWorkerOptions{WorkerOptions: queen.WorkerOptions{Concurrency: handlers}}
	return runWorkers(queen.NewKindWorker(c.Client, "workers", kinds, options)), nil
}

// plainClient pushes messages to one ordered partition for each customer.
type plainClient struct{ *queen.Client }

func connectPlain(urls []string, _ load) (client, error) {
	c, err := queen.New(urls, queen.Options{})
	return plainClient{c}, err
}

func (c plainClient) push(ctx context.Context, queue string, j job) error {
	_, err := c.Push(ctx, queen.Message{Queue: queue, Partition: j.Customer, Data: j})
	return err
}

func (c plainClient) work(queues []string, handlers int, handle func(job)) (func(), error) {
	var workers []*queen.Worker
	for _, queue := range queues {
		workers = append(workers, queen.NewWorker(c.Client, queue, "workers", func(_ context.Context, j *queen.Job[job]) error {
			handle(j.Data)
			return nil
		}, queen.WorkerOptions{Concurrency: handlers}))
	}
	return runWorkers(workers...), nil
}

func runWorkers(workers ...*queen.Worker) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, worker := range workers {
		running.Go(func() { must(worker.Run(ctx)) })
	}
	return func() { cancel(); running.Wait() }
}
