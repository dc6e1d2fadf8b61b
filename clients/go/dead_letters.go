package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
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
}

// DeadLetters returns up to 100 of a queue's dead letters after skipping offset of them, the most recent first.
func (c *Client) DeadLetters(ctx context.Context, queue string, offset int) ([]FailedMessage, error) {
	if err := checkNames(queue); err != nil {
		return nil, err
	}
	return c.lettersPage(ctx, url.Values{"queue": {queue}}, offset)
}

// A DeadLetterFilter selects the dead letters of a queue. The other fields are optional.
type DeadLetterFilter struct {
	Queue, Group, Partition string
	// Key selects the partitions of one customer. The queue needs a separator.
	Key string
	// Error selects those whose error contains this text. Where is a filter such as
	// "headers.kind = 'mail.send'". Both need cluster version 14.
	Error, Where string
}

func (c *Client) checkFilter(ctx context.Context, f DeadLetterFilter) error {
	if err := checkNames(f.Queue); err != nil || f.Error+f.Where == "" {
		return err
	}
	return c.requireJobs(ctx, "a filter by Error or Where")
}

func (f DeadLetterFilter) query() url.Values {
	query := url.Values{"queue": {f.Queue}}
	for name, value := range map[string]string{"consumerGroup": f.Group, "partition": f.Partition, "key": f.Key, "error": f.Error, "where": f.Where} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// AllDeadLetters yields every match, the most recent first, and ends after an error.
// [Client.ReplayAll] replays them in order.
func (c *Client) AllDeadLetters(ctx context.Context, filter DeadLetterFilter) iter.Seq2[FailedMessage, error] {
	return func(yield func(FailedMessage, error) bool) {
		if err := c.checkFilter(ctx, filter); err != nil {
			yield(FailedMessage{}, err)
			return
		}
		query := filter.query()
		query.Set("limit", strconv.Itoa(lettersPageMax))
		for {
			letters, err := c.newestLetters(ctx, query)
			if err != nil {
				yield(FailedMessage{}, err)
			}
			if len(letters) == 0 {
				return
			}
			for _, letter := range letters {
				if !yield(letter, nil) {
					return
				}
			}
			query.Set("to", letters[len(letters)-1].FailedAt.Format(time.RFC3339Nano))
		}
	}
}

// newestLetters never splits the dead letters that failed at the same time (rule J4).
func (c *Client) newestLetters(ctx context.Context, query url.Values) ([]FailedMessage, error) {
	var letters []FailedMessage
	for offset := 0; ; {
		page, err := c.lettersPage(ctx, query, offset)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			return letters, nil
		}
		offset += len(page)
		for _, letter := range page {
			// A new dead letter shifts the offsets, which repeats a row.
			if len(letters) == 0 || letter.isOlder(letters[len(letters)-1]) {
				letters = append(letters, letter)
			}
		}
		oldest := letters[len(letters)-1].FailedAt
		if at := slices.IndexFunc(letters, func(it FailedMessage) bool { return it.FailedAt.Equal(oldest) }); at > 0 {
			return letters[:at], nil
		}
	}
}

func (m FailedMessage) isOlder(other FailedMessage) bool {
	return cmp.Or(m.FailedAt.Compare(other.FailedAt), cmp.Compare(m.LetterID, other.LetterID)) < 0
}

func (c *Client) lettersPage(ctx context.Context, query url.Values, offset int) ([]FailedMessage, error) {
	var page struct{ Messages []FailedMessage }
	path := "/api/v1/dlq?" + query.Encode() + "&offset=" + strconv.Itoa(offset)
	accept := into(&page, func() bool { return page.Messages != nil })
	_, err := c.transport.send(ctx, request{method: http.MethodGet, path: path, accept: accept})
	return page.Messages, err
}

// Replay appends a copy of a dead letter's message to its partition, and deletes the dead letter.
func (c *Client) Replay(ctx context.Context, letterID string) error {
	return c.replay(ctx, letterID, struct{}{})
}

// Repair is like [Client.Replay], with a new payload. The copy keeps its ID, and goes only to the group that failed.
func (c *Client) Repair(ctx context.Context, letterID string, payload any) error {
	if err := c.requireJobs(ctx, "Repair"); err != nil {
		return err
	}
	return c.replay(ctx, letterID, map[string]any{"payload": payload, "failedGroupOnly": true})
}

func (c *Client) replay(ctx context.Context, letterID string, body any) error {
	if err := checkNames(letterID); err != nil {
		return err
	}
	var response struct{ ReplayedAs json.RawMessage }
	isComplete := func() bool { return response.ReplayedAs != nil }
	err := c.transport.post(ctx, "/api/v1/dlq/"+segment(letterID)+"/replay", body, &response, isComplete)
	if errors.Is(err, ErrNotFound) && mayHaveTakenEffect(err) {
		// The attempt whose response was lost has replayed it.
		return nil
	}
	return err
}

// ReplayAll replays the current matches, each partition in order, and returns their number. Each
// copy reaches only the group that failed it. After an error, some may have been replayed.
func (c *Client) ReplayAll(ctx context.Context, filter DeadLetterFilter) (int, error) {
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
		accept := into(&step, func() bool { return step.To != "" })
		_, err := c.transport.send(ctx, request{path: "/api/v1/dlq/replay?" + query.Encode(), accept: accept})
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
	_, err := c.transport.send(ctx, request{method: http.MethodDelete, path: "/api/v1/dlq?" + filter.query().Encode(), accept: accept})
	return *cmp.Or(response.Deleted, new(int)), err
}
