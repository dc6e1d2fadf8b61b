package queen

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"
)

const searchInterval = 5 * time.Second

type health struct{ Raft *raftStatus }

type raftStatus struct {
	Role      string
	Leader    *bool
	Term      uint64
	Link      struct{ Role string }
	isHealthy bool
}

func (s *raftStatus) serves() bool { return s != nil && s.isHealthy }
func (s *raftStatus) leads() bool  { return s != nil && strings.Contains(s.Role, "leader") }

func (s *raftStatus) knowsLeader() bool { return s.Leader == nil || *s.Leader }

// lookForLeader moves to the next URL that leads the same cluster, in the background (rule R8).
func (t *transport) lookForLeader(from int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.searchAt) {
		return
	}
	t.searchAt = time.Now().Add(searchInterval)
	go func() {
		own := t.statusOf(from)
		for step := 1; own.serves() && step < len(t.urls); step++ {
			index := (from + step) % len(t.urls)
			if t.nodes[index].contact.isRecentlyLeft() {
				continue
			}
			other := t.statusOf(index)
			if other.serves() && other.leads() && other.Term == own.Term && other.Link == own.Link {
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

// statusOf is nil for a node that does not respond. Calls report that, if they ever reach it.
func (t *transport) statusOf(index int) *raftStatus {
	ctx, cancel := context.WithTimeout(t.alive, healthTimeout)
	defer cancel()
	var body health
	response, text, err := t.exchange(ctx, index, request{method: http.MethodGet, path: "/health"}, nil, new(bytes.Buffer))
	if err != nil {
		return nil
	}
	if json.Unmarshal(text, &body) != nil || body.Raft == nil {
		// A proxy's page tells nothing about the node's role.
		return &raftStatus{}
	}
	status := body.Raft
	status.isHealthy, status.Link.Role = response.StatusCode == http.StatusOK, cmp.Or(status.Link.Role, "primary")
	t.nodes[index].status.Store(status)
	return status
}
