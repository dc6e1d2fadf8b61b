package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
)

const lettersPageMax = 1000

// A FailedMessage is a dead letter.
type FailedMessage struct {
	// LetterID is the argument of [Client.Replay].
	LetterID  string `json:"id"`
	ID        string `json:"transactionId"`
	Partition string
	Group     string `json:"consumerGroup"`
	Data      json.RawMessage
	Headers   map[string]string
	Error     string `json:"errorMessage"`
	FailedAt  time.Time
	// Offset is the position of its message in the partition.
	Offset int64
}

// DeadLetters returns up to 100 of a queue's dead letters after skipping offset of them, the most recent first.
func (c *Client) DeadLetters(ctx context.Context, queue string, offset int) ([]FailedMessage, error) {
	if err := checkNames(queue); err != nil {
		return nil, err
	}
	page, err := c.lettersPage(ctx, url.Values{"queue": {queue}}, offset)
	return page.Messages, err
}

// A DeadLetterFilter selects the dead letters of a queue. The other fields are optional.
type DeadLetterFilter struct {
	Queue, Group, Partition string
	// Key selects the partitions of one customer. The queue needs a separator.
	Key string
	// Error selects those whose error contains this text. Where is a filter such as
	// "headers.kind = 'mail.send'".
	Error, Where string
	// Batch selects the parts with this [Delivery.PartOf].
	Batch string
}

func (c *Client) checkFilter(ctx context.Context, f DeadLetterFilter) error {
	if err := checkNames(f.Queue); err != nil || f.Batch == "" {
		return err
	}
	return c.requireVersion(ctx, kindsVersion, "a filter by Batch")
}

// versionCheckOf is strict for the filters that an old node would ignore, and so select every dead letter.
func versionCheckOf(query url.Values) versionCheck {
	if query.Has("error") || query.Has("where") {
		return checkStrict
	}
	return checkLenient
}

func (f DeadLetterFilter) query() url.Values {
	query := url.Values{"queue": {f.Queue}}
	for name, value := range map[string]string{"consumerGroup": f.Group, "partition": f.Partition, "key": f.Key, "error": f.Error, "where": f.Where, "batch": f.Batch} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// AllDeadLetters yields the current matches, and ends after an error. The oldest failure comes first,
// so that replaying them one by one keeps the order of each partition (rule J4).
func (c *Client) AllDeadLetters(ctx context.Context, filter DeadLetterFilter) iter.Seq2[FailedMessage, error] {
	return func(yield func(FailedMessage, error) bool) {
		if err := c.visitLetters(ctx, filter, func(letter FailedMessage) bool { return yield(letter, nil) }); err != nil {
			yield(FailedMessage{}, err)
		}
	}
}

func (c *Client) visitLetters(ctx context.Context, filter DeadLetterFilter, visit func(FailedMessage) bool) error {
	if err := c.checkFilter(ctx, filter); err != nil {
		return err
	}
	query := filter.query()
	query.Set("limit", strconv.Itoa(lettersPageMax))
	page, err := c.lettersPage(ctx, query, 0)
	if err == nil && len(page.Messages) < page.Total {
		if len(page.Messages) > 0 {
			// With a fixed end, a copy that fails again is not visited.
			setTime(query, "to", page.Messages[0].FailedAt.Add(time.Microsecond))
		}
		page, err = c.oldestLetters(ctx, query, page.Total, len(page.Messages))
	}
	for err == nil && len(page.Messages) < page.Total {
		// The page may lack some letters of its newest time, so they are left for the next one.
		next, count := page.Messages[0].FailedAt, len(page.Messages)
		letters := slices.DeleteFunc(page.Messages, func(it FailedMessage) bool { return it.FailedAt.Equal(next) })
		if len(letters) == 0 {
			letters, err = c.lettersAt(ctx, maps.Clone(query), next)
			next = next.Add(time.Microsecond)
		}
		if err != nil || !visitOldestFirst(letters, visit) {
			return err
		}
		setTime(query, "from", next)
		page, err = c.oldestLetters(ctx, query, page.Total-len(letters), 2*count)
	}
	if err == nil {
		visitOldestFirst(page.Messages, visit)
	}
	return err
}

func setTime(query url.Values, name string, at time.Time) {
	query.Set(name, at.Format(time.RFC3339Nano))
}

// visitOldestFirst reports whether the caller wants more. The broker orders the letters of one time by their IDs.
func visitOldestFirst(letters []FailedMessage, visit func(FailedMessage) bool) bool {
	slices.SortFunc(letters, func(a, b FailedMessage) int {
		return cmp.Or(a.FailedAt.Compare(b.FailedAt), cmp.Compare(a.Offset, b.Offset))
	})
	return !slices.ContainsFunc(letters, func(it FailedMessage) bool { return !visit(it) })
}

// oldestLetters returns the last page of the matches. total and count are guesses, because others may
// delete, and because the broker cuts a large page.
func (c *Client) oldestLetters(ctx context.Context, query url.Values, total, count int) (lettersPage, error) {
	for count = min(max(count, 1), lettersPageMax); ; {
		offset := max(total-count, 0)
		page, err := c.lettersPage(ctx, query, offset)
		if err != nil || page.Total == 0 || (len(page.Messages) > 0 && offset+len(page.Messages) >= page.Total) {
			return page, err
		}
		total, count = page.Total, cmp.Or(len(page.Messages), count)
	}
}

// lettersAt returns all matches of one time, which can fill several pages.
func (c *Client) lettersAt(ctx context.Context, query url.Values, at time.Time) (letters []FailedMessage, err error) {
	setTime(query, "from", at)
	setTime(query, "to", at.Add(time.Microsecond))
	for total := math.MaxInt; len(letters) < total; {
		page, err := c.lettersPage(ctx, query, len(letters))
		if err != nil {
			return nil, err
		}
		if len(letters) > 0 && page.Total != total {
			// A deletion has shifted the offsets.
			letters, page.Messages = nil, nil
		}
		letters, total = append(letters, page.Messages...), page.Total
	}
	return letters, nil
}

// A lettersPage has the most recent failure first. Total counts all matches.
type lettersPage struct {
	Messages []FailedMessage
	Total    int
}

func (c *Client) lettersPage(ctx context.Context, query url.Values, offset int) (page lettersPage, err error) {
	path := "/api/v1/dlq?" + query.Encode() + "&offset=" + strconv.Itoa(offset)
	accept := into(&page, func() bool { return page.Messages != nil })
	_, err = c.transport.send(ctx, request{method: http.MethodGet, path: path, accept: accept, check: versionCheckOf(query)})
	return page, err
}

// Replay appends a copy of a dead letter's message to its partition, and deletes the dead letter.
// The copy continues from the job's checkpoint.
func (c *Client) Replay(ctx context.Context, letterID string) error {
	return c.replay(ctx, letterID, map[string]any{}, false)
}

// ReplayFresh is like [Client.Replay], but the copy starts without the checkpoint.
func (c *Client) ReplayFresh(ctx context.Context, letterID string) error {
	return c.replay(ctx, letterID, map[string]any{}, true)
}

// Repair is like [Client.Replay], with a new payload. The copy keeps its ID, and goes only to the group that failed.
func (c *Client) Repair(ctx context.Context, letterID string, payload any) error {
	return c.repair(ctx, letterID, payload, false)
}

// RepairFresh is like [Client.Repair], but the copy starts without the checkpoint.
func (c *Client) RepairFresh(ctx context.Context, letterID string, payload any) error {
	return c.repair(ctx, letterID, payload, true)
}

func (c *Client) repair(ctx context.Context, letterID string, payload any, isFresh bool) error {
	// The payload's own type stands for that of its kind.
	if err := refusalOf("payload", faithful.CheckOwnType(payload, c.unmarshal)); err != nil {
		return err
	}
	return c.replay(ctx, letterID, map[string]any{"payload": payload, "failedGroupOnly": true}, isFresh)
}

func (c *Client) replay(ctx context.Context, letterID string, body map[string]any, isFresh bool) error {
	if err := checkNames(letterID); err != nil {
		return err
	}
	if isFresh {
		if err := c.requireVersion(ctx, kindsVersion, "a fresh replay"); err != nil {
			return err
		}
		body["fresh"] = true
	}
	encoded, failure := encode(body)
	if failure != nil {
		return failure
	}
	var response struct{ ReplayedAs json.RawMessage }
	call := request{path: "/api/v1/dlq/" + segment(letterID) + "/replay", body: encoded, accept: into(&response, func() bool { return response.ReplayedAs != nil })}
	if _, isRepair := body["payload"]; isRepair {
		// An old node would replay the original payload.
		call.check = checkStrict
	}
	_, err := c.transport.send(ctx, call)
	if errors.Is(err, ErrNotFound) && mayHaveTakenEffect(err) {
		// The attempt whose response was lost has replayed it.
		return nil
	}
	return err
}

// ReplayAll replays the current matches, each partition in order, and returns their number. Each
// copy reaches only the group that failed it. After an error, some may have been replayed.
func (c *Client) ReplayAll(ctx context.Context, filter DeadLetterFilter) (int, error) {
	return c.replayAll(ctx, filter, false)
}

// ReplayAllFresh is like [Client.ReplayAll], but the copies start without their checkpoints.
func (c *Client) ReplayAllFresh(ctx context.Context, filter DeadLetterFilter) (int, error) {
	if err := c.requireVersion(ctx, kindsVersion, "a fresh replay"); err != nil {
		return 0, err
	}
	return c.replayAll(ctx, filter, true)
}

func (c *Client) replayAll(ctx context.Context, filter DeadLetterFilter, isFresh bool) (int, error) {
	if err := c.checkFilter(ctx, filter); err != nil {
		return 0, err
	}
	var step struct {
		Matched, Remaining int
		To                 string
	}
	send := func(name, value string) error {
		query := filter.query()
		query.Set("failedGroupOnly", "true")
		query.Set(name, value)
		if isFresh {
			query.Set("fresh", "true")
		}
		accept := into(&step, func() bool { return step.To != "" })
		_, err := c.transport.send(ctx, request{path: "/api/v1/dlq/replay?" + query.Encode(), accept: accept, check: versionCheckOf(query)})
		return err
	}
	// With a fixed end, a repetition does not replay a message that has failed again meanwhile.
	if err := send("dryRun", "true"); err != nil {
		return 0, err
	}
	first := step
	for step.Remaining > 0 {
		if err := send("to", first.To); err != nil {
			return 0, err
		}
	}
	return first.Matched, nil
}

// DeleteDeadLetters deletes every match, and returns their number. After a lost response, that number can be too low.
func (c *Client) DeleteDeadLetters(ctx context.Context, filter DeadLetterFilter) (int, error) {
	if err := c.checkFilter(ctx, filter); err != nil {
		return 0, err
	}
	var response struct{ Deleted *int }
	accept := into(&response, func() bool { return response.Deleted != nil })
	query := filter.query()
	_, err := c.transport.send(ctx, request{method: http.MethodDelete, path: "/api/v1/dlq?" + query.Encode(), accept: accept, check: versionCheckOf(query)})
	return *cmp.Or(response.Deleted, new(int)), err
}
