//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A job is about 250 bytes of JSON.
type job struct {
	N        int64  `json:"n"`
	Customer string `json:"customer"`
	Pad      string `json:"pad"`
}

func (j job) encode() []byte {
	text, err := json.Marshal(j)
	must(err)
	return text
}

func decode(text []byte) (j job) {
	must(json.Unmarshal(text, &j))
	return j
}

// The ledger is memory that all processes share. It has the times of each job, by its number.
type ledger struct {
	pushed, handled, repeated atomic.Int64
	jobs                      [1 << 24]struct{ called, confirmed, started atomic.Int64 }
}

// newLedger returns the path of a file in memory, so that no handler waits for the servers' disk.
func newLedger() string {
	file, err := unix.MemfdCreate("ledger", unix.MFD_CLOEXEC)
	must(err)
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file)
}

func openLedger(path string) *ledger {
	const size = unsafe.Sizeof(ledger{})
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(err)
	defer file.Close()
	must(file.Truncate(int64(size)))
	memory, err := unix.Mmap(int(file.Fd()), 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(err)
	return (*ledger)(unsafe.Pointer(&memory[0]))
}

// now is in nanoseconds, and the same in all processes.
func now() int64 {
	var t unix.Timespec
	must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &t))
	return t.Nano()
}

// runChild is a producer or a worker. It prints a line when it is ready, and stops when its input
// ends.
func runChild(argument string) {
	var t trial
	must(json.Unmarshal([]byte(argument), &t))
	c, err := choose(systems, t.System, func(s system) string { return s.name })[0].connect(t.Addresses, t.load)
	must(err)
	start := t.startProducer
	if t.IsWorker {
		start = t.startWorker
	}
	if t.Profiles != "" {
		defer t.profile()()
	}
	stop := start(c, openLedger(t.Ledger))
	fmt.Println()
	io.Copy(io.Discard, os.Stdin)
	stop()
}

func (t trial) profile() (stop func()) {
	must(os.MkdirAll(t.Profiles, 0o755))
	create := func(kind string) *os.File {
		file, err := os.CreateTemp(t.Profiles, fmt.Sprintf("%s.%s.*.%s", t.System, t.Name, kind))
		must(err)
		return file
	}
	cpu, allocations := create("cpu"), create("allocs")
	must(pprof.StartCPUProfile(cpu))
	return func() {
		pprof.StopCPUProfile()
		must(pprof.Lookup("allocs").WriteTo(allocations, 0))
		must(cpu.Close())
		must(allocations.Close())
	}
}

func (t trial) startWorker(c client, book *ledger) (stop func()) {
	stop, err := c.work(queueNames(t.Queues), t.Handlers, func(j job) {
		counter := &book.repeated
		if book.jobs[j.N].started.CompareAndSwap(0, now()) {
			counter = &book.handled
		}
		time.Sleep(t.Work)
		counter.Add(1)
	})
	must(err)
	return stop
}

func (t trial) startProducer(c client, book *ledger) (stop func()) {
	queues := queueNames(t.Queues)
	push := func() {
		n, pad := book.pushed.Add(1)-1, make([]byte, 153)
		rand.Read(pad)
		customer := n % customers
		if t.NewCustomers {
			customer = customers + n
		}
		j := job{n, fmt.Sprint("customer-", customer), base64.StdEncoding.EncodeToString(pad)}
		book.jobs[n].called.Store(now())
		must(c.push(context.Background(), queues[int(customer)%len(queues)], j))
		book.jobs[n].confirmed.Store(now())
	}
	var isStopping atomic.Bool
	var running sync.WaitGroup
	backlogMax := int64(200 + 2*t.Producers*t.Callers)
	for range t.Callers {
		running.Go(func() {
			for !isStopping.Load() {
				if book.pushed.Load()-book.handled.Load() < backlogMax {
					push()
				} else {
					time.Sleep(5 * time.Millisecond)
				}
			}
		})
	}
	if t.Rate > 0 {
		// Poisson arrivals. No push waits for another.
		running.Go(func() {
			for due := time.Now(); !isStopping.Load(); time.Sleep(time.Until(due)) {
				running.Go(push)
				due = due.Add(time.Duration(mathrand.ExpFloat64() / float64(t.Rate) * float64(time.Second)))
			}
		})
	}
	return func() {
		isStopping.Store(true)
		running.Wait()
	}
}
