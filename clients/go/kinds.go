package queen

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
	"queen.invalid/queen.git/clients/go/internal/redact"
)

// debounceDelaysMax is the default for the longest wait of a debounced job, in delays.
const debounceDelaysMax = 10

// A Kind defines jobs with the payload P and the result R. Producers and handlers share it.
// A payload that JSON would change is refused at the enqueue, and such a result makes its job a dead letter.
// Only Name and Queue are required. Its calls need cluster version 14.
type Kind[P, R any] struct {
	// Name is the header "kind" of each job. Queue is created with the preset "jobs" if it does not exist.
	Name, Queue string
	// Key gives the customer, for limits and fairness. The queue needs a separator.
	Key func(P) string
	// Partition gives the partition within the key, whose jobs run in order. By default jobs are spread.
	Partition func(P) string
	// ID gives the ID by which the partition detects a duplicate. By default the client generates one.
	ID func(P) string
	// Debounce gives a name. A job then replaces the pending one with that name, and waits for Delay.
	// Together they wait at most MaxWait, by default ten delays.
	Debounce       func(P) string
	Delay, MaxWait time.Duration
	// Validate refuses a payload at the enqueue. In a worker, its error fails the job.
	Validate func(P) error
	// ResultTTL stores what the handler returns for this long. By default it is not stored.
	ResultTTL time.Duration
}

// EnqueueOptions configure one job. A zero field selects its default.
type EnqueueOptions struct {
	// When is from [After] or [At]. By default the job is due at once, or after the delay of its debounce.
	When When
	// ID replaces the one that the kind gives.
	ID string
}

// A draft is a job as its message, with the time and the name of its timer if it has one.
type draft struct {
	Message
	when     When
	debounce string
}

// Enqueue stores a job, and returns when it is durable. Concurrent calls share requests, as those of [Client.Push] do.
func (k Kind[P, R]) Enqueue(ctx context.Context, client *Client, payload P, options EnqueueOptions) (*JobHandle[R], error) {
	job, err := k.draft(ctx, client, payload, options)
	pushed := Pushed{Queue: k.Queue, Partition: job.Partition, ID: job.ID}
	if err == nil && job.when == (When{}) {
		pushed, err = client.Push(ctx, job.Message)
	} else if err == nil {
		_, err = client.commitOne(ctx, func(tx *Tx) error { return job.addTo(ctx, tx) })
	}
	if err != nil {
		return nil, err
	}
	// Only a repetition of this call can have stored a generated ID.
	pushed.Duplicate = pushed.Duplicate && (options.ID != "" || k.ID != nil)
	return &JobHandle[R]{Pushed: pushed, client: client}, nil
}

// EnqueueTx adds a job to a transaction, such as a job's Tx. It may have to read the queue's separator.
// If the partition already has the ID of a job without a delay, the commit fails with the code "duplicate".
func (k Kind[P, R]) EnqueueTx(ctx context.Context, tx *Tx, payload P, options EnqueueOptions) error {
	job, err := k.draft(ctx, tx.client, payload, options)
	if err != nil {
		return tx.add(err, nil)
	}
	return job.addTo(ctx, tx)
}

func (d draft) addTo(ctx context.Context, tx *Tx) error {
	if d.when == (When{}) {
		return tx.Push(ctx, d.Message)
	}
	_, err := tx.later(ctx, d.when, d.Message, d.debounce)
	return err
}

// Schedule enqueues a job at each occurrence of a [Cron] schedule. It returns the key of the timer that it sets or replaces:
// PARTITION/NAME if the kind has Key or Partition, and otherwise name.
func (k Kind[P, R]) Schedule(ctx context.Context, client *Client, name, cron, timezone string, payload P) (string, error) {
	k.Debounce, k.Delay, k.MaxWait = nil, 0, 0
	job, err := k.draft(ctx, client, payload, EnqueueOptions{ID: name})
	if err = cmp.Or(checkNames(name), err); err != nil {
		return "", err
	}
	// The IDs of the occurrences derive from the timer's key.
	if job.ID = ""; k.Key != nil || k.Partition != nil {
		name = job.Partition + "/" + name
	}
	return name, client.Schedule(ctx, name, Cron(cron, timezone), job.Message)
}

func (k Kind[P, R]) check() error {
	if min(k.ResultTTL, k.Delay, k.MaxWait) < 0 || (k.Debounce != nil) != (k.Delay > 0) || (k.MaxWait > 0 && k.Debounce == nil) {
		return invalid("the kind %q has a negative duration, or lacks Debounce or Delay, which belong together", k.Name)
	}
	return checkNames(k.Name, k.Queue)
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

func (k Kind[P, R]) draft(ctx context.Context, client *Client, payload P, options EnqueueOptions) (job draft, err error) {
	if err := cmp.Or(k.check(), k.validate(payload, nil)); err != nil {
		return job, err
	}
	if err := checkValue(client, "payload for "+k.Name, payload); err != nil {
		return job, err
	}
	read := func(part string, from func(P) string) (value string) {
		if from != nil {
			if value = from(payload); value == "" {
				err = invalid("the payload for %s gives an empty %s", k.Name, part).withCode("invalid_payload")
			}
		}
		return value
	}
	job.Message = Message{Queue: k.Queue, ID: options.ID, Data: payload, Headers: map[string]string{"kind": k.Name}}
	if job.ID == "" {
		job.ID = cmp.Or(read("ID", k.ID), newID())
	}
	if job.when = options.When; k.Debounce != nil {
		// Two kinds in one queue must not replace each other's jobs.
		job.debounce = k.Name + ":" + read("debounce name", k.Debounce)
		if job.when = cmp.Or(job.when, After(k.Delay)); job.when.maxWaitMs == nil {
			job.when = job.when.AtMost(cmp.Or(k.MaxWait, debounceDelaysMax*k.Delay))
		}
	}
	key, prefix, partitions := read("key", k.Key), "", spreadPartitions
	if key != "" {
		prefix, partitions = key+"/", keyPartitions
	}
	if job.Partition = cmp.Or(read("partition", k.Partition), spread(cmp.Or(job.debounce, job.ID), partitions)); err != nil {
		return job, err
	}
	separator, err := client.separatorOf(ctx, k.Queue, prefix+job.Partition, key != "")
	switch {
	case err != nil || key == "":
		return job, err
	case separator == "":
		return job, invalid("the queue %q has no separator: set one with ConfigureKeys, or remove the key", k.Queue)
	case strings.Contains(key, separator):
		return job, invalid("the key %q must not contain %q, which ends a key", key, separator)
	}
	job.Partition = key + separator + job.Partition
	return job, nil
}
