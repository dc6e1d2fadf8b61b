package queen

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"time"
)

const separatorTTL = time.Minute

// A separator is a queue's, as the broker reported it. Its text is empty if the queue has none.
type separator struct {
	text   string
	readAt time.Time
}

type queueState struct {
	separator atomic.Pointer[separator]
	// turn is held during a request. The callers that wait for it use its response.
	turn chan struct{}
}

// separatorOf also creates the queue. The token must be allowed to push to the partition.
func (c *Client) separatorOf(ctx context.Context, queue, partition string, hasKey bool) (string, error) {
	if c.transport == nil {
		// The job of a unit test has no broker.
		return "/", nil
	}
	entry, isKnown := c.queues.Load(queue)
	if !isKnown {
		entry, _ = c.queues.LoadOrStore(queue, &queueState{turn: make(chan struct{}, 1)})
	}
	state, began := entry.(*queueState), time.Now()
	isUsable := func(it *separator) bool {
		// A key is refused only after a fresh response, because the queue may have been given a separator.
		return it != nil && began.Sub(it.readAt) < separatorTTL && (it.text != "" || !hasKey || it.readAt.After(began))
	}
	if !isUsable(state.separator.Load()) {
		select {
		case state.turn <- struct{}{}:
			defer func() { <-state.turn }()
		case <-ctx.Done():
			return "", newError(ErrUnavailable, "the job was withdrawn: %v", ctx.Err()).withCause(ctx.Err())
		}
	}
	if known := state.separator.Load(); isUsable(known) {
		return known.text, nil
	}
	var response struct{ Separator json.RawMessage }
	var text string
	// The wait for the turn counts, so that an outage does not add up the callers' deadlines.
	call := request{path: "/api/v1/jobs/prepare", body: mustEncode(map[string]string{"queue": queue, "partition": partition}), deadline: began.Add(c.options.Deadline)}
	call.accept = into(&response, func() bool { return json.Unmarshal(response.Separator, &text) == nil })
	if _, err := c.transport.call(ctx, call); err != nil {
		// Whatever became of this request, the job has not been sent.
		err.MayHaveTakenEffect = false
		return "", err
	}
	state.separator.Store(&separator{text, time.Now()})
	return text, nil
}
