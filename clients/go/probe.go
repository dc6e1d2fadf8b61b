package queen

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	overdueAfter = time.Second
	// overdueStep is how often an overdue attempt asks for a probe.
	overdueStep   = 100 * time.Millisecond
	probeInterval = time.Second
	healthTimeout = time.Second
	silentTimeout = 500 * time.Millisecond
)

var errNodeLeft = errors.New("another node has taken over")

// leaderRoutes are the prefixes of the routes that a follower always forwards.
var leaderRoutes = []string{pushPath, "/api/v1/pop/", "/api/v1/ack", transactionPath}

// node is what a client knows of one URL, to decide whether to leave it (rule R10).
type node struct {
	// status is from its last response to /health.
	status atomic.Pointer[raftStatus]
	// hasLed tells that it served its last push, pop, ack or commit without forwarding it.
	hasLed atomic.Bool

	// The transport's mutex guards the rest.
	attempts   map[*time.Timer]context.CancelCauseFunc
	needsProbe bool
}

func (n *node) served(path string, isForwarded bool) {
	if slices.ContainsFunc(leaderRoutes, func(route string) bool { return strings.HasPrefix(path, route) }) {
		n.hasLed.Store(!isForwarded)
	}
}

// watch probes while an attempt is overdue. The context ends if a probe leaves the node.
func (t *transport) watch(ctx context.Context, index int, wait time.Duration) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(overdueAfter+wait, func() {
		for ; ctx.Err() == nil; sleep(ctx, overdueStep) {
			t.startProbe(index)
		}
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes[index].attempts[overdue] = cancel
	return ctx, func() {
		overdue.Stop()
		cancel(nil)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.nodes[index].attempts, overdue)
	}
}

// startProbe returns at once. If it is too early for a probe, the next one includes the node.
func (t *transport) startProbe(index int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes[index].needsProbe = true
	if len(t.urls) == 1 || t.isProbing || time.Now().Before(t.probeAt) {
		return
	}
	t.isProbing, t.probeAt = true, time.Now().Add(probeInterval)
	var silent []int
	for index, node := range t.nodes {
		if node.needsProbe {
			silent = append(silent, index)
		}
	}
	go t.probe(silent)
}

func (t *transport) probe(silent []int) {
	statuses := make([]*raftStatus, len(t.urls))
	var reads sync.WaitGroup
	for index := range statuses {
		timeout := healthTimeout
		if slices.Contains(silent, index) {
			timeout = silentTimeout
		}
		reads.Add(1)
		go func() {
			defer reads.Done()
			statuses[index] = t.statusOf(index, timeout)
		}()
	}
	reads.Wait()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isProbing = false
	for _, index := range silent {
		node := t.nodes[index]
		node.needsProbe = false
		better := node.successor(statuses[index], statuses)
		if better == nil {
			continue
		}
		if t.current == index {
			t.current = slices.Index(statuses, better)
		}
		for _, end := range node.attempts {
			end(errNodeLeft)
		}
	}
}

// successor returns the status of the node to leave this one for, or nil.
func (n *node) successor(own *raftStatus, all []*raftStatus) (best *raftStatus) {
	term, links := uint64(0), []string{"primary", "promoted"}
	if last := n.status.Load(); last != nil {
		term, links = last.Term, []string{last.Link.Role}
	}
	for _, other := range all {
		if other == own || !other.serves() || !slices.Contains(links, other.Link.Role) {
			continue
		}
		if best == nil || (other.leads() && (!best.leads() || other.Term > best.Term)) {
			best = other
		}
	}
	mayLeave := !own.serves()
	if own.leads() || (own == nil && n.hasLed.Load()) {
		mayLeave = best.leads() && best.Term > term
	}
	if !mayLeave {
		return nil
	}
	return best
}
