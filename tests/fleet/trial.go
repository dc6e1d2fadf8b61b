//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"time"
)

// patience limits each wait for jobs or processes.
const patience = 30 * time.Second

// A trial is a load on a running system. It is also the argument of each child process.
type trial struct {
	load
	System, Ledger, Profiles string
	Addresses                []string
	IsWorker                 bool
}

type children struct {
	commands []*exec.Cmd
	inputs   []io.Closer
	pids     []int
}

func (t trial) spawn(ctx context.Context, count int, isWorker bool) (c children, err error) {
	t.IsWorker = isWorker
	argument, _ := json.Marshal(t)
	for range count {
		command := exec.CommandContext(ctx, "/proc/self/exe", "child", string(argument))
		command.Stderr = os.Stderr
		input, _ := command.StdinPipe()
		output, _ := command.StdoutPipe()
		if err := command.Start(); err != nil {
			return c, err
		}
		c = children{append(c.commands, command), append(c.inputs, input), append(c.pids, command.Process.Pid)}
		if _, err := output.Read(make([]byte, 1)); err != nil {
			return c, fmt.Errorf("a client did not start: %w", command.Wait())
		}
	}
	return c, nil
}

func (c children) stop() (err error) {
	for _, input := range c.inputs {
		input.Close()
	}
	for _, command := range c.commands {
		timer := time.AfterFunc(patience, func() { command.Process.Kill() })
		err = errors.Join(err, command.Wait())
		timer.Stop()
	}
	return err
}

// run keeps the load up during watch, and then checks that every job has arrived.
func (t trial) run(ctx context.Context, book *ledger, watch func(clients []int) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	workers, err := t.spawn(ctx, t.Workers, true)
	if err != nil {
		return err
	}
	producers, err := t.spawn(ctx, t.Producers, false)
	if err != nil {
		return err
	}
	if err := errors.Join(watch(slices.Concat(workers.pids, producers.pids)), producers.stop(), ctx.Err()); err != nil {
		return err
	}
	// Only a job's first delivery counts as handled, so a repetition cannot hide a loss.
	return errors.Join(awaitHandled(ctx, book, book.pushed.Load()), workers.stop())
}

func awaitHandled(ctx context.Context, book *ledger, count int64) error {
	return await(ctx, patience, func() error {
		if missing := count - book.handled.Load(); missing > 0 {
			return fmt.Errorf("%d jobs have not arrived", missing)
		}
		return nil
	})
}

func (t trial) prime(ctx context.Context) error {
	book := openLedger(t.Ledger)
	goal := book.pushed.Load() + customers
	return t.run(ctx, book, func([]int) error { return awaitHandled(ctx, book, goal) })
}

// A sample has the counters at one end of a measurement.
type sample struct {
	time                            time.Time
	pushed, handled, syncs, entries int64
	servers, clients, rest, sleeps  counters
}

func (t trial) measure(ctx context.Context, c *cluster) (figures, error) {
	var from, to sample
	book := openLedger(t.Ledger)
	repeated := book.repeated.Load()
	err := t.run(ctx, book, func(clients []int) (err error) {
		after := func(wait time.Duration) (s sample, err error) {
			select {
			case <-time.After(wait):
			case <-ctx.Done():
				return s, ctx.Err()
			}
			tree := readProcesses()
			if !c.isPeer() && !t.isIdle() {
				s.entries, err = c.entries(ctx, c.addresses)
				s.sleeps = readSleeps(c.at.pids)
			}
			s.time, s.syncs = time.Now(), c.at.syncs.Load()
			s.pushed, s.handled = book.pushed.Load(), book.handled.Load()
			s.servers, s.clients = tree.cpu(c.at.pids), tree.cpu(clients)
			// This includes the servers of the other systems.
			s.rest = tree.without(slices.Concat(c.at.pids, clients)).cpu([]int{1})
			delete(s.rest, os.Getpid())
			return s, err
		}
		if from, err = after(*warmUp); err == nil {
			to, err = after(t.length())
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	result := to.since(from)
	result[repeatedJobs] = float64(book.repeated.Load() - repeated)
	var pushes, starts []int64
	for n := from.pushed; n < to.pushed; n++ {
		j := &book.jobs[n]
		pushes = append(pushes, j.confirmed.Load()-j.called.Load())
		starts = append(starts, j.started.Load()-j.called.Load())
	}
	if len(pushes) > 0 {
		result[pushP50] = percentileMs(pushes, 50)
		// In a closed loop, this would only measure the backlog.
		if t.Rate > 0 {
			result[startP50], result[startP99] = percentileMs(starts, 50), percentileMs(starts, 99)
		}
	}
	return result, nil
}

func (s sample) since(from sample) figures {
	seconds := s.time.Sub(from.time).Seconds()
	jobs := float64(s.handled - from.handled)
	server := s.servers.since(from.servers)
	result := figures{jobRate: jobs / seconds, serverCores: server / seconds, otherCores: s.rest.since(from.rest) / seconds}
	if jobs == 0 {
		return result
	}
	result[serverPerJob] = server * 1e6 / jobs
	result[clientPerJob] = s.clients.since(from.clients) * 1e6 / jobs
	result[syncsPerJob] = float64(s.syncs-from.syncs) / jobs
	if entries := float64(s.entries - from.entries); entries > 0 {
		result[entriesPerJob] = entries / jobs
		result[serverPerEntry] = server * 1e6 / entries
		result[sleepsPerEntry] = s.sleeps.since(from.sleeps) / entries
	}
	return result
}

func percentileMs(nanoseconds []int64, percent int) float64 {
	slices.Sort(nanoseconds)
	return float64(nanoseconds[len(nanoseconds)*percent/100]) / 1e6
}
