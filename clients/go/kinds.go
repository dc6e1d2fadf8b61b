package queen

import (
	"cmp"
	"errors"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
	"queen.invalid/queen.git/clients/go/internal/redact"
)

const kindHeader = "kind"

// A Kind defines jobs with the payload P and the result R. Producers and handlers share it.
// A payload that JSON would change is refused at the enqueue, and such a result makes its job a dead letter.
// Only Name and Queue are required.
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
	// OnFailure is a kind of the same Queue and Group. The broker enqueues one of its jobs, with the same payload,
	// for each dead letter of this kind. Its handler gets [Delivery.Failure].
	OnFailure FailureKind[P]
	// Expiry makes a job a dead letter if it has not started this long after it became ready. It needs Group.
	Expiry time.Duration
	// Priority chooses among the jobs of one customer. It excludes Partition.
	Priority Priority
	// TimeLimit replaces [WorkerOptions.TimeLimit] for this kind.
	TimeLimit time.Duration
}

// A Priority is that of a kind. The empty one is [PriorityNormal].
type Priority string

// The broker mostly takes a customer's most urgent job, but lets no level starve.
const (
	PriorityHigh   Priority = "high"
	PriorityNormal Priority = "normal"
	PriorityLow    Priority = "low"
)

// A FailureKind is a [Kind] with the payload P and any result.
type FailureKind[P any] interface {
	// The argument only ties the interface to the payload's type.
	place(*P) kindPlace
}

type kindPlace struct{ name, queue, group string }

func (k Kind[P, R]) place(*P) kindPlace { return kindPlace{k.Name, k.Queue, k.Group} }

// A Failure is the final failure of a job, which the job of its [Kind.OnFailure] receives.
type Failure struct {
	// Kind is that of the failed job.
	Kind, Error string
	// Expired tells that the job did not start within [Kind.Expiry].
	Expired bool
	// LetterID is the argument of [Client.Replay].
	LetterID string `json:"deadLetterId"`
}

func (k Kind[P, R]) check() error {
	if min(k.ResultTTL, k.Delay, k.MaxWait, k.Expiry, k.TimeLimit) < 0 || (k.Debounce != nil) != (k.Delay > 0) || (k.MaxWait > 0 && k.Debounce == nil) {
		return invalid("the kind %q has a negative duration, or lacks Debounce or Delay, which belong together", k.Name)
	}
	return cmp.Or(checkNames(k.Name, k.Queue), k.checkPriority(), k.checkFailures())
}

func (k Kind[P, R]) checkPriority() error {
	switch {
	case k.Priority == "" || k.Priority == PriorityNormal:
		return nil
	case k.Priority != PriorityHigh && k.Priority != PriorityLow:
		return invalid("the kind %q has the unknown priority %q: use PriorityHigh, PriorityNormal or PriorityLow", k.Name, k.Priority)
	case k.Partition != nil:
		return invalid("the kind %q has a partition, whose jobs run in order, so it can have no priority", k.Name)
	}
	return nil
}

func (k Kind[P, R]) checkFailures() error {
	if k.Group == "" && (k.OnFailure != nil || k.Expiry > 0) {
		return invalid("the kind %q names no consumer group, which OnFailure and Expiry need: set its Group", k.Name)
	} else if k.OnFailure == nil {
		return nil
	}
	other := k.OnFailure.place(nil)
	if other.queue != k.Queue || other.group != k.Group {
		return invalid("the failure kind %q must have the queue %q and the group %q, as %q has", other.name, k.Queue, k.Group, k.Name)
	}
	return checkNames(other.name)
}

// rules returns the fields that are the same for each job of the kind.
func (k Kind[P, R]) rules() jobRules {
	rules := jobRules{ExpiryMs: roundUp(k.Expiry, time.Millisecond)}
	if k.Priority != PriorityNormal {
		rules.Priority = k.Priority
	}
	if k.OnFailure != nil {
		rules.OnFailure = k.OnFailure.place(nil).name
	}
	if k.OnFailure != nil || k.Expiry > 0 {
		rules.Group = k.Group
	}
	return rules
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
