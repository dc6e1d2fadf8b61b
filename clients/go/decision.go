package queen

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
)

// rollbackPrefix is what the broker puts before the text of a rollback, for Queen MQ's clients.
var rollbackPrefix = regexp.MustCompile(`^Q(DUP|KV|TXN) `)

// decision is the response to a transaction.
type decision struct {
	Success       *bool
	Reason, Error string
	Results       operationResults
}

type operationResult struct {
	Applied bool
	Value   json.RawMessage
	Version uint64
	Status  string
	Txn     string
	// The rest is for a job, whose Type is "enqueue".
	Type, TransactionID, Partition, MessageID string
	Offset                                    *uint64
}

type operationResults []operationResult

func (all operationResults) last() operationResult {
	if len(all) == 0 {
		return operationResult{}
	}
	return all[len(all)-1]
}

// jobs pairs the jobs among a transaction's pushes with their results.
func (all operationResults) jobs(pushes []pushWrite) (jobs []Pushed) {
	pushes = slices.DeleteFunc(slices.Clone(pushes), func(it pushWrite) bool { return !it.isJob() })
	for _, it := range all {
		if it.Type == "enqueue" && len(jobs) < len(pushes) {
			job := itemResult{Status: it.Status, Partition: it.Partition, MessageID: it.MessageID, Offset: it.Offset}
			jobs = append(jobs, job.pushed(pushes[len(jobs)].jobQueue, it.TransactionID))
		}
	}
	return jobs
}

func (d *decision) isComplete() bool { return d.Success != nil && d.Results != nil }

// hasResult is isComplete for a transaction whose caller reads a result.
func (d *decision) hasResult() bool { return d.isComplete() && (!*d.Success || len(d.Results) > 0) }

// completeness returns the test for the response to these writes. A checkpoint can lack operations, and so results.
func (w writes) completeness() func(*decision) bool {
	if w.step != nil {
		return (*decision).isComplete
	}
	return (*decision).hasResult
}

// result returns those of the operations, or the reason for a rollback.
func (d *decision) result() (operationResults, *Error) {
	if !*d.Success {
		return nil, rejection(d.Reason, rollbackPrefix.ReplaceAllString(d.Error, ""))
	}
	return d.Results, nil
}

// An element of a shared request's response has what its part would have received alone.
type element struct {
	Status int
	Body   json.RawMessage
}

// A txOutcome has a decision, unless it has err.
type txOutcome struct {
	decision decision
	err      *Error
}

func (e element) refusal() *Error { return refusal("the broker", e.Status, e.Body) }

func (e element) outcome(isComplete func(*decision) bool) (outcome txOutcome) {
	if e.Status != http.StatusOK || decodeResponse(e.Body, &outcome.decision) != nil || !isComplete(&outcome.decision) {
		outcome.err = e.refusal()
	}
	return outcome
}
