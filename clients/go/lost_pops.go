package queen

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	outcomeUnknown = "pop_outcome_unknown"
	keyReleasesMax = 8
	lostKeysMax    = 1024
	unreleasedText = "queen: cannot release a lost pop, so any message that it took waits for its lease"
)

// lostPops gives back what pops may have leased whose responses were lost (rule W24).
type lostPops struct {
	consumer *consumer

	mu sync.Mutex
	// releases has the oldest first. The first keyReleasesMax are in flight.
	releases []*keyRelease
	addedAt  time.Time
}

type keyRelease struct {
	key string
	// ctx ends with the release, or when any lease of the key has expired.
	ctx    context.Context
	cancel context.CancelFunc
	// released is closed after a success.
	released chan struct{}
}

// mayHaveLeased tells whether the key of an attempt that failed so must be released.
func (e *Error) mayHaveLeased() bool {
	isUnknown := e.MayHaveTakenEffect || e.Status == http.StatusRequestTimeout
	return e.Code == outcomeUnknown || (e.kind == ErrUnavailable && isUnknown)
}

// add releases the key of a pop that waits for so long, in the background.
func (p *lostPops) add(key string, wait time.Duration) *keyRelease {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := slices.IndexFunc(p.releases, func(it *keyRelease) bool { return it.key == key }); at >= 0 {
		return p.releases[at]
	}
	r := &keyRelease{key: key, released: make(chan struct{})}
	r.ctx, r.cancel = context.WithTimeout(p.consumer.requests, wait+p.consumer.options.Lease)
	if len(p.releases) == lostKeysMax {
		// In an outage, which has been reported, the first keys are those that reached a leader.
		r.cancel()
		return r
	}
	p.releases, p.addedAt = append(p.releases, r), time.Now()
	if len(p.releases) <= keyReleasesMax {
		go p.send(r)
	}
	return r
}

func (p *lostPops) send(r *keyRelease) {
	c := p.consumer
	var response struct{ Released *int }
	_, err := c.transport.call(r.ctx, request{
		path:     "/api/v1/pops/release",
		body:     mustEncode(map[string]string{"popKey": r.key, "queue": c.queue, "consumerGroup": c.group}),
		accept:   into(&response, func() bool { return response.Released != nil }),
		deadline: time.Now().Add(forever),
		timeout:  endTimeout,
		pauseMax: endInterval,
		isAside:  true,
	})
	if err == nil {
		close(r.released)
	} else if r.ctx.Err() == nil {
		c.log.Warn(unreleasedText, "error", err)
	}
	r.cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.releases = without(p.releases, r); len(p.releases) >= keyReleasesMax {
		go p.send(p.releases[keyReleasesMax-1])
	}
}

// await gives the releases of a stopping worker a short time.
func (p *lostPops) await(stoppedAt time.Time) {
	p.mu.Lock()
	releases, left := slices.Clone(p.releases), stopGrace-min(time.Since(stoppedAt), time.Since(p.addedAt))
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), left)
	defer cancel()
	for _, r := range releases {
		select {
		case <-r.ctx.Done():
		case <-ctx.Done():
		}
		if r.ctx.Err() == nil {
			p.consumer.log.Warn(unreleasedText, "error", "the worker has stopped")
			return
		}
	}
}
