package queen

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"strings"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
)

// EnqueueOptions configure one job. A zero field selects its default.
type EnqueueOptions struct {
	// When is from [After] or [At]. By default the job is due at once, or after the delay of its debounce.
	When When
	// ID replaces the one that the kind gives.
	ID string
}

// Enqueue stores a job, and returns when it is durable. The handle's Duplicate tells that the job existed already.
// Concurrent calls share requests, and ctx withdraws the job, as in [Client.Push].
func (k Kind[P, R]) Enqueue(ctx context.Context, client *Client, payload P, options EnqueueOptions) (*JobHandle[R], error) {
	job, err := k.draft(client, payload, options)
	if err != nil {
		return nil, err
	}
	var receipt *Receipt
	// Only the call with middleware moves the draft to the heap.
	if len(client.options.Middleware) == 0 {
		receipt, err = client.enqueue(ctx, job)
	} else {
		receipt, err = client.enqueueInMiddleware(ctx, job)
	}
	if err != nil {
		return nil, err
	}
	return k.handleOf(client, receipt), nil
}

// A JobReceipt is a job on its way to the broker.
type JobReceipt[R any] struct {
	receipt *Receipt
	handle  func() *JobHandle[R]
}

// Submit is to [Kind.Enqueue] what [Client.Submit] is to [Client.Push]: it waits only for room in the buffer, and
// [Client.Flush] and [Client.Close] cover its job. A client's first job also waits for the cluster's version.
func (k Kind[P, R]) Submit(ctx context.Context, client *Client, payload P, options EnqueueOptions) (*JobReceipt[R], error) {
	job, err := k.draft(client, payload, options)
	if err != nil {
		return nil, err
	}
	receipt, err := client.submitJob(ctx, job, true)
	if err != nil {
		return nil, err
	}
	return &JobReceipt[R]{receipt, func() *JobHandle[R] { return k.handleOf(client, receipt) }}, nil
}

// Wait returns the result of the enqueue. If ctx ends first, the job is still sent.
func (r *JobReceipt[R]) Wait(ctx context.Context) (*JobHandle[R], error) {
	if _, err := r.receipt.Wait(ctx); err != nil {
		return nil, err
	}
	return r.handle(), nil
}

// EnqueueTx adds a job to a transaction, such as a job's Tx. It may have to read the cluster's version.
// The broker skips a duplicate, and commits the rest. [Client.CommitWithJobs] reports which jobs were stored.
func (k Kind[P, R]) EnqueueTx(ctx context.Context, tx *Tx, payload P, options EnqueueOptions) error {
	job, err := k.draft(tx.client, payload, options)
	if err != nil {
		return tx.add(err, nil)
	}
	return tx.addJob(ctx, job)
}

func (tx *Tx) addJob(ctx context.Context, job draft) error {
	job.hasNoCallKey = true
	fields, text, err := tx.client.encodeJob(ctx, job)
	return tx.add(err, func() { tx.pushes = append(tx.pushes, pushWrite{json: text, jobQueue: fields.Queue}) })
}

// Schedule enqueues a job at each occurrence of a [Cron] schedule, and returns the key of its timer.
// It replaces the schedule with the same kind, customer key, partition and name.
func (k Kind[P, R]) Schedule(ctx context.Context, client *Client, name, cron, timezone string, payload P) (string, error) {
	// An occurrence is not debounced, and the broker gives it its ID.
	k.ID, k.Debounce, k.Delay, k.MaxWait = nil, nil, 0, 0
	job, err := k.draft(client, payload, EnqueueOptions{When: Cron(cron, timezone)})
	if err = cmp.Or(checkNames(name), err); err != nil {
		return "", err
	}
	job.ID, job.schedule = "", name
	receipt, err := client.enqueue(ctx, job)
	if err != nil {
		return "", err
	}
	return receipt.timerKey, nil
}

// A draft is a job before the middleware, which sees its Message.
type draft struct {
	Message
	kind, unique, debounce, schedule string
	when                             When
	// callKey identifies the call in each of its attempts. It is also the ID of a job that has no other.
	callKey string
	// hasNoCallKey is set if the job is sent in a transaction or a batch, which has its own key.
	hasNoCallKey bool
	rules        jobRules
}

// draft checks a payload, and applies the kind's functions to it.
func (k Kind[P, R]) draft(client *Client, payload P, options EnqueueOptions) (job draft, err error) {
	if err := cmp.Or(k.check(), k.validate(payload, nil)); err != nil {
		return job, err
	}
	if err := faithful.Check(payload, client.unmarshal); err != nil {
		return job, refusalOf("payload for "+k.Name, err)
	}
	read := func(part string, from func(P) string) (value string) {
		if from != nil {
			if value = from(payload); value == "" {
				err = invalid("the payload for %s gives an empty %s", k.Name, part).withCode("invalid_payload")
			}
		}
		return value
	}
	job = draft{
		Message: Message{
			Queue: k.Queue, Key: read("key", k.Key), Partition: read("partition", k.Partition), Spread: k.Partition == nil,
			ID: options.ID, Data: payload,
		},
		kind: k.Name, unique: read("unique name", k.Unique), debounce: read("debounce name", k.Debounce),
		when: options.When, callKey: newID(), rules: k.rules(),
	}
	if len(client.options.Middleware) > 0 {
		// Only middleware reads this header. The request has the kind in a field.
		job.Headers = map[string]string{kindHeader: k.Name}
	}
	if job.ID == "" {
		job.ID = cmp.Or(read("ID", k.ID), job.callKey)
	}
	if k.Debounce != nil {
		job.when = cmp.Or(job.when, After(k.Delay))
	}
	if k.MaxWait > 0 && job.when.maxWaitMs == nil {
		job.when = job.when.AtMost(k.MaxWait)
	}
	return job, err
}

// jobFields is a job in an enqueue request or a transaction.
type jobFields struct {
	Queue     string            `json:"queue"`
	Kind      string            `json:"kind"`
	ID        string            `json:"transactionId,omitempty"`
	CallKey   string            `json:"idempotencyKey,omitempty"`
	Key       string            `json:"key,omitempty"`
	Partition string            `json:"partition,omitempty"`
	Unique    string            `json:"unique,omitempty"`
	Debounce  string            `json:"debounce,omitempty"`
	DelayMs   *int64            `json:"delayMs,omitempty"`
	MaxWaitMs *int64            `json:"maxWaitMs,omitempty"`
	DeliverAt string            `json:"deliverAt,omitempty"`
	Schedule  string            `json:"schedule,omitempty"`
	Cron      string            `json:"cron,omitempty"`
	Timezone  string            `json:"timezone,omitempty"`
	Headers   map[string]string `json:"headers,omitempty"`
	Payload   any               `json:"payload"`
	jobRules
}

// jobRules tell the broker when to deliver a job, and what follows its ending. All but Priority need Group.
type jobRules struct {
	Priority  Priority `json:"priority,omitempty"`
	Group     string   `json:"consumerGroup,omitempty"`
	OnFailure string   `json:"onFailure,omitempty"`
	ExpiryMs  int64    `json:"expiryMs,omitempty"`
	PartOf    string   `json:"partOf,omitempty"`
}

// fields takes the job's message as the middleware has left it. Every form of enqueue uses it.
func (d draft) fields(message Message) jobFields {
	job := jobFields{
		Queue: message.Queue, Kind: cmp.Or(message.Headers[kindHeader], d.kind), ID: cmp.Or(message.ID, d.callKey), CallKey: d.callKey,
		Key: message.Key, Partition: message.Partition, Unique: d.unique, Debounce: d.debounce,
		DelayMs: d.when.delayMs, MaxWaitMs: d.when.maxWaitMs, DeliverAt: d.when.deliverAt,
		Schedule: d.schedule, Cron: d.when.cron, Timezone: d.when.timezone,
		Headers: maps.Clone(message.Headers), Payload: message.Data, jobRules: d.rules,
	}
	// The broker adds this header.
	delete(job.Headers, kindHeader)
	if d.hasNoCallKey {
		job.CallKey = ""
	} else if job.ID == job.CallKey || job.Schedule != "" {
		job.ID = ""
	}
	return job
}

// check refuses the texts that JSON would change, and the broker's own partitions. The broker checks the rest.
func (j jobFields) check() error {
	for _, name := range []string{j.ID, j.Key, j.Partition, j.Unique, j.Debounce} {
		if name != "" {
			if err := checkNames(name); err != nil {
				return err
			}
		}
	}
	return cmp.Or(checkNames(j.Queue, j.Kind), checkHeaders(j.Headers), j.checkPartition())
}

var (
	spreadName   = regexp.MustCompile(`(?s)^(.*/)?spread-[0-9]+$`)
	keptForAName = regexp.MustCompile(`spread-(one|schedule|schedule-high|schedule-low)-[0-9a-f]{32}$`)
)

// checkPartition refuses the names that the broker gives to its own partitions (rule D1).
func (j jobFields) checkPartition() error {
	if !strings.Contains(j.Partition, "spread-") {
		return nil
	}
	spread := spreadName.FindStringSubmatch(j.Partition)
	// From a kind without a key, KEY/spread-N asks for no order.
	isSpread := spread != nil && (j.Key != "" || spread[1] == "")
	if !isSpread && !keptForAName.MatchString(j.Partition) {
		return nil
	}
	return invalid("the kind %q gives a partition whose name the broker keeps for itself, such as spread-1: "+
		"add text to the end of the name, or remove the kind's partition if its jobs need no order", j.Kind)
}

// id returns the job's ID, or the name of its schedule.
func (j jobFields) id() string { return cmp.Or(j.ID, j.Schedule, j.CallKey) }

// orderKey is the same for the jobs whose calls must keep their order.
func (j jobFields) orderKey() partitionKey {
	// No UTF-8 text has this byte.
	const and = "\xff"
	if j.Partition != "" {
		return partitionKey{j.Queue, j.Key + and + j.Partition}
	}
	return partitionKey{j.Queue, j.Key + and + j.Kind + and + cmp.Or(j.Unique, j.Debounce, j.id())}
}

// encodeJob passes a job through the middleware, and checks that the cluster can take it.
func (c *Client) encodeJob(ctx context.Context, job draft) (fields jobFields, text []byte, err error) {
	apply := c.applyPrepare
	if job.schedule != "" {
		apply = c.applyPrepareToRecurring
	}
	message, err := apply(ctx, job.Message)
	if err != nil {
		return fields, nil, err
	}
	fields = job.fields(message)
	if err := fields.check(); err != nil {
		return fields, nil, err
	}
	if text, err = encode(fields); err != nil {
		return fields, nil, err
	}
	return fields, text, c.requireVersion(ctx, kindsVersion, "an enqueue")
}

func (c *Client) submitJob(ctx context.Context, job draft, isLogged bool) (*Receipt, error) {
	// The check of the version counts towards the call's deadline.
	deadline := time.Now().Add(c.options.Deadline)
	fields, text, err := c.encodeJob(ctx, job)
	if err != nil {
		return nil, err
	}
	receipt := &Receipt{key: fields.orderKey(), id: fields.id(), json: text, isLogged: isLogged, deadline: deadline, done: make(chan struct{})}
	return receipt, c.enqueuer.add(ctx, receipt)
}

// enqueue returns the receipt of a job that is durable.
func (c *Client) enqueue(ctx context.Context, job draft) (*Receipt, error) {
	receipt, err := c.submitJob(ctx, job, false)
	if err != nil {
		return nil, err
	}
	return receipt, c.enqueuer.await(ctx, receipt)
}

func (c *Client) enqueueInMiddleware(ctx context.Context, job draft) (receipt *Receipt, err error) {
	err = c.aroundPush(ctx, job.Message, func(ctx context.Context) (err error) {
		receipt, err = c.enqueue(ctx, job)
		return err
	})
	return receipt, err
}
