package queen

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

// A JobQuery selects jobs by the producer's ID. Partition is optional, and shortens the search.
type JobQuery struct {
	Queue, ID, Partition string
}

// A JobReport is one match of [Client.FindJob]. A field that does not apply has its zero value.
type JobReport struct {
	Queue, Partition string
	ID               string `json:"transactionId"`
	Kind, MessageID  string
	// Source is "message" or "timer", or else "dead_letter" or "history" if the message is gone.
	Source string
	// Status is that of a message, or "scheduled" or "not_stored".
	Status, Explanation string
	// Warning is set if deduplication will drop a timer's message.
	Warning                 string
	Offset                  *int64
	CreatedAt, ScheduledFor time.Time
	TimerKey                string
	Groups                  []GroupReport
	// Timeline has the oldest entry first. After a replay, it continues in the copy.
	Timeline        []JobEvent
	TimelineEnabled bool
	// Batch is set for a part and for a finishing job.
	Batch *BatchCounts
}

// A GroupReport is a job's state in one consumer group.
type GroupReport struct {
	Name string
	// State is "scheduled", "waiting", "running", "retrying", "held" or "ended".
	State string
	// Status says how it ended, such as "completed" or "dead_letter".
	Status, SkipReason, Explanation string
	// Reason says why it waits, such as "backoff" or "paused".
	Reason string
	// Until is the due time, the time of the retry or the end of the lease.
	Until  time.Time
	Worker string
	// Ahead is the number of messages before it. A count is nil if the broker does not have it.
	Ahead, Failures, RetryCount, Deliveries, KeyDelays *int64
	LastError                                          *LastError
	// LetterID is the argument of [Client.Replay].
	LetterID string `json:"deadLetterId"`
	// RetryLimit is the number of failures that are retried.
	RetryLimit *int64
	// BlockedBy is the job that it waits for.
	BlockedBy *BlockingJob
	// Progress is the latest value of [Delivery.Progress].
	Progress *struct{ Value json.RawMessage }
}

// A BlockingJob is a job for which another one waits.
type BlockingJob struct {
	ID        string `json:"transactionId"`
	Partition string
	Offset    int64
	LastError *LastError
}

// LastError is the most recent error of a job in one group.
type LastError struct {
	Error   string
	Attempt int
	At      time.Time
}

// A JobEvent is an entry of a timeline, which Text describes. Only a trace has EventType and Data.
type JobEvent struct {
	Type, Text    string
	At, RetryAt   time.Time
	Group         string `json:"consumerGroup"`
	Worker, Error string
	Attempt       int
	Offset        *int64
	EventType     string
	Data          json.RawMessage
	// Missing is the number of attempts that a "gap" stands for.
	Missing int
	// After is "cancellation" or "removal" if the delivery ended after that.
	After string
}

// FindJob reports what has happened to each job with an ID. An empty result means that the job was
// never pushed, or is no longer stored.
func (c *Client) FindJob(ctx context.Context, wanted JobQuery) ([]JobReport, error) {
	if err := checkNames(wanted.Queue, wanted.ID); err != nil {
		return nil, err
	}
	query := url.Values{"queue": {wanted.Queue}, "transactionId": {wanted.ID}}
	if wanted.Partition != "" {
		query.Set("partition", wanted.Partition)
	}
	var jobs []JobReport
	for {
		var step struct {
			Jobs       []JobReport
			NextCursor string
		}
		accept := into(&step, func() bool { return step.Jobs != nil })
		call := request{method: http.MethodGet, path: "/api/v1/jobs?" + query.Encode(), accept: accept}
		if _, err := c.transport.send(ctx, call); err != nil {
			return nil, err
		}
		if jobs = append(jobs, step.Jobs...); step.NextCursor == "" {
			return jobs, nil
		}
		query.Set("cursor", step.NextCursor)
	}
}

// Trace adds an entry to the job's timeline now, and reports whether it was recorded. A failure is
// only logged, because it is no reason to fail the job. names are further terms to find it by.
func (c *Client) Trace(ctx context.Context, job *Delivery, eventType string, data any, names ...string) bool {
	body, err := encode(map[string]any{
		"transactionId": job.ID, "partitionId": job.partitionID, "messageId": job.MessageID,
		"consumerGroup": job.Group, "worker": c.transport.consumer,
		"eventType": eventType, "data": data, "traceNames": append([]string{}, names...),
	})
	if err == nil {
		var response struct{ TraceID string }
		accept := into(&response, func() bool { return response.TraceID != "" })
		_, err = c.transport.send(ctx, request{path: "/api/v1/traces", body: body, accept: accept, isUnsafe: true, needsPermit: true})
	}
	if err != nil {
		c.transport.Logger.Warn("queen: cannot record a trace", "queue", job.Queue, "id", job.ID, "error", err)
	}
	return err == nil
}
