//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"time"
)

// A cell names a measurement that each run repeats.
type cell struct{ system, load, disk string }

// A campaign starts each system once, and measures them in turn, so that a change of the machine's
// speed affects them alike.
type campaign struct {
	began    time.Time
	clusters []*cluster
	results  map[cell][]figures
	failures error
}

// A cluster is a running system.
type cluster struct {
	system
	at        *site
	addresses []string
	ledger    string
	hasFailed bool
}

func (c *campaign) run(ctx context.Context, chosen []system, cases []load, disks []string) {
	for _, s := range chosen {
		if ctx.Err() != nil || !slices.ContainsFunc(cases, s.takes) {
			continue
		}
		it := &cluster{system: s, at: newSite(), ledger: newLedger()}
		defer it.at.close()
		c.clusters = append(c.clusters, it)
		if err := it.prepare(ctx); err != nil {
			c.fail(it, "start", err)
		}
	}
	// Idle workers come first, because a server has background work after a load.
	if index := slices.IndexFunc(cases, load.isIdle); index >= 0 {
		for run := range *runs {
			c.compare(ctx, run, cases[index], disks[0])
		}
	}
	for run := range *runs {
		for _, disk := range disks {
			for _, l := range cases {
				if !l.isIdle() {
					c.compare(ctx, run, l, disk)
				}
			}
		}
	}
}

// compare measures one case on all systems. Each run begins with another system.
func (c *campaign) compare(ctx context.Context, run int, l load, disk string) {
	for turn := range c.clusters {
		it := c.clusters[(run+turn)%len(c.clusters)]
		if ctx.Err() != nil || it.hasFailed || !it.takes(l) {
			continue
		}
		it.at.isSlow.Store(disk == "slow")
		result, err := it.trial(l).measure(ctx, it)
		if err != nil {
			c.fail(it, title(l, disk), err)
			continue
		}
		key := cell{it.name, l.Name, disk}
		c.results[key] = append(c.results[key], result)
		log.Printf("%3.0f s %s %s", time.Since(c.began).Seconds(), title(l, disk), result.row(it.name))
	}
}

// fail excludes a system from the remaining measurements.
func (c *campaign) fail(it *cluster, step string, err error) {
	it.hasFailed = true
	err = fmt.Errorf("%s: %s: %w", it.name, step, err)
	log.Printf("%v\n%s", err, it.at.lastOutput())
	c.failures = errors.Join(c.failures, err)
}

// prepare starts the servers, and gives each customer a job before anything is measured.
func (c *cluster) prepare(ctx context.Context) (err error) {
	if c.addresses, err = c.start(ctx, c.at); err != nil {
		return err
	}
	for _, queues := range []int{1, queueCount} {
		l := load{Name: "prime", Queues: queues, Producers: 1, Workers: 1, Callers: 100, Handlers: 100 / queues}
		if err := c.trial(l).prime(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) trial(l load) trial {
	return trial{load: l, System: c.name, Addresses: c.addresses, Ledger: c.ledger, Profiles: *profiles}
}
