package queen

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"
)

const (
	searchInterval = 5 * time.Second
	// idempotencyVersion is the cluster version that added idempotencyKey.
	idempotencyVersion = 8
)

type health struct {
	Raft *struct {
		Role                  string
		Term                  uint64
		Kinds, ClusterVersion int
		Link                  struct{ Role string }
	}
}

// health is the check before a write, so its failure means that nothing was written.
func (t *transport) health(ctx context.Context) (node health, _ error) {
	accept := into(&node, func() bool { return node.Raft != nil })
	if _, err := t.call(ctx, request{method: http.MethodGet, path: "/health", accept: accept}); err != nil {
		err.MayHaveTakenEffect = false
		return node, err
	}
	return node, nil
}

// requireIdempotency refuses a broker that would ignore an idempotency key, and so commit a repetition twice.
func (t *transport) requireIdempotency(ctx context.Context) error {
	if t.hasIdempotency.Load() {
		return nil
	}
	node, err := t.health(ctx)
	if err != nil {
		return err
	}
	if node.Raft.Kinds < idempotencyVersion {
		return invalid("this write needs cluster version 8: upgrade every node first").withCode("cluster_version")
	}
	t.hasIdempotency.Store(true)
	return nil
}

// lookForLeader moves to the next URL that leads the same cluster, in the background (rule R8).
func (t *transport) lookForLeader(from int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.searchAt) {
		return
	}
	t.searchAt = time.Now().Add(searchInterval)
	go func() {
		own := t.healthOf(from).Raft
		for step := 1; own != nil && step < len(t.urls); step++ {
			index := (from + step) % len(t.urls)
			other := t.healthOf(index).Raft
			if other != nil && strings.Contains(other.Role, "leader") && other.Term == own.Term && other.Link == own.Link {
				t.mu.Lock()
				defer t.mu.Unlock()
				if t.current == from {
					t.current = index
				}
				return
			}
		}
	}()
}

// healthOf is empty for a node that does not serve. Calls report that, if they ever reach it.
func (t *transport) healthOf(index int) (node health) {
	ctx, cancel := context.WithTimeout(t.alive, time.Second)
	defer cancel()
	response, text, err := t.exchange(ctx, index, request{method: http.MethodGet, path: "/health"}, nil)
	if err != nil || response.StatusCode != http.StatusOK || json.Unmarshal(text, &node) != nil {
		return health{}
	}
	return node
}
