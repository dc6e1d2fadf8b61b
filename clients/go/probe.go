package queen

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const (
	overdueAfter = time.Second
	// overdueStep is how often an overdue attempt samples its transfer, and asks for a probe.
	overdueStep   = 100 * time.Millisecond
	probeInterval = time.Second
	healthTimeout = time.Second
	// successionWait is how long a probe waits for a leader that has a successor.
	successionWait = 500 * time.Millisecond
)

// noNode stands for the index of a node if none qualifies.
const noNode = -1

var errNodeLeft = errors.New("another node has taken over")

// leaderRoutes are the prefixes of the routes that a follower always forwards.
var leaderRoutes = []string{pushPath, enqueuePath, "/api/v1/pop/", "/api/v1/ack", transactionPath}

// node is what a client knows of one URL, to decide whether to leave it (rules R10 and R11).
type node struct {
	// status is from its last response to /health.
	status atomic.Pointer[raftStatus]
	// hasLed tells that it served its last push, enqueue, pop, ack or commit without forwarding it.
	hasLed  atomic.Bool
	contact contact
	// isSupported tells that /health has shown a version that is high enough, and hidesVersion
	// that it has shown none, although the request after it succeeded.
	isSupported, hidesVersion atomic.Bool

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
func (t *transport) watch(ctx context.Context, index int, wait time.Duration, moved *transfer) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(overdueAfter+wait, func() {
		for ; ctx.Err() == nil; sleep(ctx, overdueStep) {
			if moved.isMoving(time.Now()) {
				t.nodes[index].contact.hear()
			}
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
	if len(t.urls) > 1 && !t.isProbing && !time.Now().Before(t.probeAt) {
		t.isProbing = true
		go t.probeWhileInDoubt()
	}
}

// probeWhileInDoubt needs no further call, because calls may be short and rare.
func (t *transport) probeWhileInDoubt() {
	for isInDoubt := true; isInDoubt; {
		next := t.probe()
		t.mu.Lock()
		isInDoubt = slices.ContainsFunc(t.nodes, func(it *node) bool { return it.contact.isInDoubt() })
		t.isProbing = isInDoubt
		t.mu.Unlock()
		isInDoubt = isInDoubt && sleep(t.alive, time.Until(next))
	}
}

// probe returns the earliest time of the next one.
func (t *transport) probe() time.Time {
	began := time.Now()
	suspects := t.beginProbe(began)
	type reading struct {
		index  int
		status *raftStatus
	}
	readings := make(chan reading, len(t.urls))
	for index := range t.urls {
		go func() { readings <- reading{index, t.statusOf(index)} }()
	}
	statuses := make([]*raftStatus, len(t.urls))
	isSucceeded := func(index int) bool { return t.leave(index, t.successor(index, statuses)) }
	succession := time.After(successionWait)
	for pending := len(t.urls); pending > 0; {
		select {
		case read := <-readings:
			statuses[read.index] = read.status
			pending--
		case <-succession:
			suspects = slices.DeleteFunc(suspects, isSucceeded)
		}
	}
	for _, index := range slices.DeleteFunc(suspects, isSucceeded) {
		t.leave(index, t.substitute(index, statuses, began))
	}
	return began.Add(probeInterval)
}

// beginProbe returns the nodes to judge.
func (t *transport) beginProbe(now time.Time) (suspects []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.probeAt = now.Add(probeInterval)
	for index, node := range t.nodes {
		if node.needsProbe || node.contact.isInDoubt() {
			suspects = append(suspects, index)
		}
		node.needsProbe = false
	}
	return suspects
}

// leave reports whether there is a better node. It then ends this one's attempts, and moves the
// client if this is its current node.
func (t *transport) leave(index, better int) bool {
	if better == noNode {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == index {
		t.current = better
	}
	for _, end := range t.nodes[index].attempts {
		end(errNodeLeft)
	}
	return true
}

// leads takes the node's response to the running probe, or nil.
func (n *node) leads(own *raftStatus) bool {
	return own.leads() || ((own == nil || own.Role == "") && n.hasLed.Load())
}

// isPeer reports whether the other node is healthy, and has this one's link role.
func (n *node) isPeer(other *raftStatus) bool {
	if !other.serves() {
		return false
	}
	if last := n.status.Load(); last != nil {
		return other.Link == last.Link
	}
	return other.Link.Role == "primary" || other.Link.Role == "promoted"
}

// successor returns a leader with a higher term, if the node was a leader.
func (t *transport) successor(index int, statuses []*raftStatus) int {
	node, best, term := t.nodes[index], noNode, uint64(0)
	if !node.leads(statuses[index]) {
		return noNode
	}
	if last := node.status.Load(); last != nil {
		term = last.Term
	}
	for at, other := range statuses {
		if node.isPeer(other) && other.leads() && other.Term > term {
			best, term = at, other.Term
		}
	}
	if best != noNode {
		node.contact.endDoubt()
	}
	return best
}

// substitute ends the probe that began then. If the node has failed it, it returns the one to use.
func (t *transport) substitute(index int, statuses []*raftStatus, began time.Time) int {
	node, own := t.nodes[index], statuses[index]
	isSilent := node.contact.countMiss(began)
	hasFailed := isSilent || (own != nil && !own.serves())
	if node.leads(own) {
		hasFailed = isSilent && node.contact.isUnreachable()
	}
	isBetter := func(at, best int) bool {
		if isAvoided := t.nodes[at].contact.isAvoided(); isAvoided != t.nodes[best].contact.isAvoided() {
			return !isAvoided
		}
		return statuses[at].leads() && (!statuses[best].leads() || statuses[at].Term > statuses[best].Term)
	}
	best := noNode
	for at, other := range statuses {
		if hasFailed && node.isPeer(other) && other.knowsLeader() && (best == noNode || isBetter(at, best)) {
			best = at
		}
	}
	if best != noNode && isSilent {
		node.contact.leave()
	}
	return best
}
