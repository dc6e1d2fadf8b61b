package queen

import (
	"errors"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
	"queen.invalid/queen.git/clients/go/internal/redact"
)

const kindHeader = "kind"

// A Kind defines jobs with the payload P and the result R. Producers and handlers share it.
// A payload that JSON would change is refused at the enqueue, and such a result makes its job a dead letter.
// Only Name and Queue are required. Its calls need cluster version 15.
type Kind[P, R any] struct {
	// Name is the header "kind" of each job. Queue is created with the preset "jobs" if it does not exist.
	Name, Queue string
	// Group is the consumer group that handles the jobs. It applies wherever a call gets an empty group.
	Group string
	// Key gives the customer, for limits and fairness. The queue needs a separator.
	Key func(P) string
	// Partition gives the partition within the key, whose jobs run in order. By default jobs are spread.
	Partition func(P) string
	// ID gives the ID by which the broker detects a duplicate. By default it is random.
	ID func(P) string
	// Unique gives a name. For each customer and name, at most one job runs, and at most one waits,
	// with the newest payload. The broker refuses it with Partition.
	Unique func(P) string
	// Debounce gives a name. A job then replaces the pending one with that name, and waits for Delay.
	// Together they wait at most MaxWait, by default ten delays.
	Debounce       func(P) string
	Delay, MaxWait time.Duration
	// Validate refuses a payload at the enqueue. In a worker, its error fails the job.
	Validate func(P) error
	// ResultTTL stores what the handler returns for this long. By default it is not stored.
	ResultTTL time.Duration
}

func (k Kind[P, R]) check() error {
	if min(k.ResultTTL, k.Delay, k.MaxWait) < 0 || (k.Debounce != nil) != (k.Delay > 0) || (k.MaxWait > 0 && k.Debounce == nil) {
		return invalid("the kind %q has a negative duration, or lacks Debounce or Delay, which belong together", k.Name)
	}
	return checkNames(k.Name, k.Queue)
}

func noGroup(kind string) error {
	return invalid("the kind %q names no consumer group: set its Group, or pass one to the call", kind)
}

// validate takes the payload's JSON, if the caller has that.
func (k Kind[P, R]) validate(payload P, text []byte) error {
	if k.Validate != nil {
		if err := k.Validate(payload); err != nil {
			if text == nil {
				// A payload without JSON has no values to search for.
				text, _ = encode(payload)
			}
			err = redact.Error(err, text)
			return invalid("invalid payload for %s: %v", k.Name, err).withCode("invalid_payload").withCause(err)
		}
	}
	return nil
}

// checkValue refuses a payload or a result that its reader would not get as it is.
func checkValue[T any](client *Client, what string, value T) error {
	return refusalOf(what, faithful.Check(value, client.unmarshal))
}

func refusalOf(what string, err error) error {
	if err == nil {
		return nil
	} else if errors.As(err, new(faithful.EncodingError)) {
		return invalid("cannot encode the value as JSON: %v", err).withCause(err)
	}
	return invalid("invalid %s: %v", what, err).withCode("invalid_payload").withCause(err)
}
