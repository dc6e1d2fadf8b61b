package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"
)

// When tells when a timer fires, by the broker's clock. [After], [At] and [Cron] return one.
type When struct {
	delayMs, maxWaitMs        *int64
	deliverAt, cron, timezone string
}

// After fires once, after a delay.
func After(delay time.Duration) When {
	milliseconds := roundUp(max(delay, 0), time.Millisecond)
	return When{delayMs: &milliseconds}
}

// AtMost limits the wait of a timer from [After] that replaces another, as in a debounce. It fires at
// most this long after the first of those that it has replaced.
func (w When) AtMost(wait time.Duration) When {
	w.maxWaitMs = After(wait).delayMs
	return w
}

// At fires once, at a time.
func At(at time.Time) When { return When{deliverAt: at.UTC().Format(time.RFC3339Nano)} }

// Cron fires on a schedule such as "0 9 * * MON", in an IANA time zone such as "Europe/Rome".
func Cron(schedule, timezone string) When { return When{cron: schedule, timezone: timezone} }

type timerWrite struct {
	queue, key string
	json       json.RawMessage
}

// PushLater adds a message that is pushed later, once. It returns the key of its timer.
// If the message has no ID, it gets the part of the key after its last slash.
func (tx *Tx) PushLater(ctx context.Context, when When, message Message) (string, error) {
	return tx.later(ctx, when, message, "")
}

// Debounce is like [Tx.PushLater], and replaces a pending message that has the same queue, partition and name.
func (tx *Tx) Debounce(ctx context.Context, name string, when When, message Message) (string, error) {
	if err := checkNames(name); err != nil {
		return "", tx.add(err, nil)
	}
	return tx.later(ctx, when, message, name)
}

func (tx *Tx) later(ctx context.Context, when When, message Message, debounce string) (string, error) {
	name := newID()
	it, err := tx.client.prepare(ctx, message, debounce, name)
	if debounce != "" {
		name = "debounce:" + strings.NewReplacer("%", "%25", "/", "%2F").Replace(debounce)
	}
	if when.cron != "" {
		err = invalid("a delayed push cannot recur: use Schedule")
	}
	// A token that is limited to some partitions needs a key of this form, without a further slash.
	key := it.Partition + "/" + name
	return key, tx.addTimer(key, when, it, err)
}

// Schedule sets a timer that pushes the message. It replaces the queue's timer with the same key.
func (tx *Tx) Schedule(ctx context.Context, key string, when When, message Message) error {
	id, apply := newID(), tx.client.applyPrepare
	if when.cron != "" {
		// A recurring timer derives its IDs from its key, so that scheduling it again changes nothing.
		id, apply = key, tx.client.applyPrepareToRecurring
	}
	var it item
	message, err := apply(ctx, message)
	if err == nil {
		it, err = message.item("", id)
	}
	return tx.addTimer(key, when, it, cmp.Or(checkNames(key), err))
}

func (tx *Tx) addTimer(key string, when When, it item, err error) error {
	if when == (When{}) {
		err = invalid("a timer needs a time from After, At or Cron")
	}
	if when.maxWaitMs != nil && (when.delayMs == nil || *when.maxWaitMs < *when.delayMs) {
		err = invalid("AtMost needs a time from After, and must not be below its delay")
	}
	timer := struct {
		item
		Op        string `json:"op"`
		Key       string `json:"timerKey"`
		Txn       string `json:"txn"`
		Encoding  string `json:"payloadEncoding"`
		DelayMs   *int64 `json:"delayMs,omitempty"`
		MaxWaitMs *int64 `json:"maxWaitMs,omitempty"`
		DeliverAt string `json:"deliverAt,omitempty"`
		Cron      string `json:"cron,omitempty"`
		Timezone  string `json:"timezone,omitempty"`
	}{it, "schedule", key, it.ID, "json", when.delayMs, when.maxWaitMs, when.deliverAt, when.cron, when.timezone}
	timer.ID = ""
	var text []byte
	if err == nil {
		text, err = encode(timer)
	}
	return tx.add(err, func() { tx.timers = append(tx.timers, timerWrite{it.Queue, key, text}) })
}

// CancelTimer cancels a timer, if it is pending.
func (tx *Tx) CancelTimer(queue, key string) error {
	text := mustEncode(map[string]string{"op": "cancel", "queue": queue, "timerKey": key})
	return tx.add(checkNames(queue, key), func() { tx.timers = append(tx.timers, timerWrite{queue, key, text}) })
}

// mergeTimers lets the last operation on a timer replace the earlier ones.
func mergeTimers(all []timerWrite) (merged []json.RawMessage) {
	latest := map[[2]string]int{}
	for _, timer := range all {
		name := [2]string{timer.queue, timer.key}
		if at, isKnown := latest[name]; isKnown {
			merged[at] = timer.json
		} else {
			latest[name], merged = len(merged), append(merged, timer.json)
		}
	}
	return merged
}

// PushLater commits [Tx.PushLater] as a transaction of its own.
func (c *Client) PushLater(ctx context.Context, when When, message Message) (key string, err error) {
	_, err = c.commitOne(ctx, func(tx *Tx) (err error) { key, err = tx.PushLater(ctx, when, message); return err })
	return key, err
}

// Debounce commits [Tx.Debounce] as a transaction of its own.
func (c *Client) Debounce(ctx context.Context, name string, when When, message Message) (key string, err error) {
	_, err = c.commitOne(ctx, func(tx *Tx) (err error) { key, err = tx.Debounce(ctx, name, when, message); return err })
	return key, err
}

// Schedule commits [Tx.Schedule] as a transaction of its own.
func (c *Client) Schedule(ctx context.Context, key string, when When, message Message) error {
	_, err := c.commitOne(ctx, func(tx *Tx) error { return tx.Schedule(ctx, key, when, message) })
	return err
}

// CancelTimer cancels a timer, and reports whether it was pending.
func (c *Client) CancelTimer(ctx context.Context, queue, key string) (bool, error) {
	result, err := c.commitOne(ctx, func(tx *Tx) error { return tx.CancelTimer(queue, key) })
	return result.Status == "cancelled", err
}

// RunTimer fires a timer now, and returns the ID of its message. A recurring one keeps its schedule.
// The error is [ErrNotFound] if no such timer is pending.
func (c *Client) RunTimer(ctx context.Context, queue, key string) (string, error) {
	if err := checkNames(queue, key); err != nil {
		return "", err
	}
	text := mustEncode(map[string]string{"op": "run", "queue": queue, "timerKey": key, "txn": newID()})
	results, err := c.commitWrites(ctx, writes{timers: []timerWrite{{queue, key, text}}})
	result := results.last()
	if err == nil && result.Status != "due" {
		return "", newError(ErrNotFound, "the queue %q has no pending timer %q", queue, key)
	}
	return result.Txn, err
}
