//go:build linux

// Command fleet compares three nodes of Queen with replicated peers, under a load from several
// processes. `cargo xtask bench fleet` runs it, and docs/internals/fleet-benchmark.md describes it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A system is a broker and its Go library.
type system struct {
	name string
	// start runs the servers, creates the queues, and returns the addresses for connect.
	start   func(context.Context, *site) ([]string, error)
	connect func(addresses []string, l load) (client, error)
	// entries returns the number of committed Raft entries. Only Queen has it.
	entries func(ctx context.Context, addresses []string) (int64, error)
	// sharesLog marks a variant that differs only if several queues are written.
	sharesLog bool
}

type client interface {
	// push returns when the broker has confirmed the job.
	push(ctx context.Context, queue string, j job) error
	// work starts so many handlers for each queue. stop waits for them and their acks.
	work(queues []string, handlers int, handle func(job)) (stop func(), err error)
}

var systems = []system{
	{name: "queen-3", start: startQueen(3, 0, "jobs"), connect: connectKinds, entries: queenEntries},
	{name: "queen-3-onelog", start: startQueen(3, 1, "jobs"), connect: connectKinds, entries: queenEntries, sharesLog: true},
	{name: "queen-3-plain", start: startQueen(3, 1, "recommended"), connect: connectPlain, entries: queenEntries},
	{name: "nats-3", start: startNATS, connect: connectNATS},
	{name: "rabbit-3", start: startRabbit, connect: connectRabbit},
	{name: "queen-1", start: startQueen(1, 0, "jobs"), connect: connectKinds, entries: queenEntries},
}

func (s system) isPeer() bool { return s.entries == nil }

func (s system) takes(l load) bool { return !s.sharesLog || (l.Queues > 1 && !l.isIdle()) }

// A load is one case. Callers, Rate and Handlers are per process, and Handlers also per queue.
type load struct {
	Name                       string
	Queues, Producers, Workers int
	Callers, Rate, Handlers    int
	Work                       time.Duration
	// NewCustomers gives each job a partition that does not exist yet.
	NewCustomers bool
}

func (l load) isIdle() bool { return l.Producers == 0 }

func (l load) length() time.Duration {
	switch {
	case l.isIdle():
		return *idleLength
	case l.Rate > 0:
		return 2 * *length
	}
	return *length
}

var loads = []load{
	{Name: "closed-1", Queues: 1, Producers: 1, Workers: 1, Callers: 1, Handlers: 1},
	{Name: "closed-16", Queues: 1, Producers: 2, Workers: 2, Callers: 8, Handlers: 8, Work: work},
	{Name: "closed-256", Queues: 1, Producers: 2, Workers: 2, Callers: 128, Handlers: 128, Work: work},
	{Name: "queues-20", Queues: queueCount, Producers: 2, Workers: 2, Callers: 40, Handlers: 2, Work: work},
	{Name: "open", Queues: queueCount, Producers: 2, Workers: 2, Rate: 150, Handlers: 2, Work: work},
	{Name: "idle", Queues: queueCount, Workers: 10, Handlers: 1},
	{Name: "sparse", Queues: 1, Producers: 1, Workers: 2, Rate: 2, Handlers: 4},
	{Name: "sparse-new", Queues: 1, Producers: 1, Workers: 2, Rate: 2, Handlers: 4, NewCustomers: true},
}

const (
	queueCount = 20
	customers  = 1000
	work       = 2 * time.Millisecond
	// prefetch is the number of jobs that a worker of NATS or RabbitMQ takes for each handler.
	prefetch = 4
)

var (
	queenBin    = flag.String("bin", "", "the `path` of the broker")
	systemNames = flag.String("systems", "queen-3,queen-3-onelog,queen-3-plain,nats-3,rabbit-3", "also: queen-1")
	loadNames   = flag.String("cases", "closed-1,closed-16,closed-256,queues-20,open,idle", "also: sparse, sparse-new")
	diskNames   = flag.String("disks", "local,slow", "the disks")
	syncDelay   = flag.Duration("sync-delay", 1500*time.Microsecond, "what the slow disk adds to a sync")
	syncRate    = flag.Int("sync-rate", 3000, "the syncs per second that the slow disk allows each node")
	warmUp      = flag.Duration("warm-up", 700*time.Millisecond, "before each measurement")
	length      = flag.Duration("time", 2*time.Second, "of each measurement; an open loop takes twice as long")
	idleLength  = flag.Duration("idle-time", 9*time.Second, "of the idle case; use a multiple of a worker's poll of 9s")
	runs        = flag.Int("runs", 1, "measurements of each case and system")
	limit       = flag.Duration("limit", time.Hour, "after this, print what has been measured, and fail")
	profiles    = flag.String("profiles", "", "write CPU and allocation profiles of the clients to this `directory`")
)

func main() {
	log.SetFlags(0)
	if len(os.Args) == 3 && os.Args[1] == "child" {
		runChild(os.Args[2])
		return
	}
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q: -help lists the options", flag.Arg(0))
	}
	if *queenBin == "" || min(*runs, *syncRate) <= 0 || min(*length, *idleLength) <= 0 {
		log.Fatal("-bin is required, and -runs, -sync-rate, -time and -idle-time must be positive")
	}
	// The servers run in another directory.
	var err error
	*queenBin, err = filepath.Abs(*queenBin)
	must(err)
	chosen := choose(systems, *systemNames, func(s system) string { return s.name })
	cases := choose(loads, *loadNames, func(l load) string { return l.Name })
	disks := choose([]string{"local", "slow"}, *diskNames, func(name string) string { return name })
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, *limit)
	defer cancel()

	c := campaign{began: time.Now(), results: map[cell][]figures{}}
	c.run(ctx, chosen, cases, disks)
	c.printMedians(chosen, cases, disks)
	c.printRatios(chosen, cases, disks)
	must(errors.Join(c.failures, ctx.Err()))
	fmt.Println("\nEvery confirmed job arrived.")
}

func choose[T any](all []T, names string, nameOf func(T) string) (chosen []T) {
	for name := range strings.SplitSeq(names, ",") {
		index := slices.IndexFunc(all, func(it T) bool { return nameOf(it) == name })
		if index < 0 {
			log.Fatalf("unknown name %q", name)
		}
		chosen = append(chosen, all[index])
	}
	return chosen
}

func queueNames(count int) (names []string) {
	for index := range count {
		names = append(names, fmt.Sprint("jobs", index))
	}
	return names
}

// await repeats try until it succeeds, and otherwise returns its last error.
func await(ctx context.Context, patience time.Duration, try func() error) error {
	for end := time.Now().Add(patience); ; time.Sleep(25 * time.Millisecond) {
		if err := try(); err == nil || ctx.Err() != nil || time.Now().After(end) {
			return errors.Join(err, ctx.Err())
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
