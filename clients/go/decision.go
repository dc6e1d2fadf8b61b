package queen

import (
	"encoding/json"
	"net/http"
)

// decision is the response to a transaction.
type decision struct {
	Success       *bool
	Reason, Error string
	Results       []operationResult
}

type operationResult struct {
	Applied bool
	Value   json.RawMessage
	Version uint64
	Status  string
	Txn     string
}

func (d *decision) isComplete() bool { return d.Success != nil && d.Results != nil }

// hasResult is isComplete for a transaction whose caller reads a result.
func (d *decision) hasResult() bool { return d.isComplete() && (!*d.Success || len(d.Results) > 0) }

// result returns that of the last operation, or the reason for a rollback.
func (d *decision) result() (operationResult, *Error) {
	if !*d.Success {
		return operationResult{}, rejection(d.Reason, d.Error)
	} else if len(d.Results) == 0 {
		return operationResult{}, nil
	}
	return d.Results[len(d.Results)-1], nil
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
	if e.Status != http.StatusOK || json.Unmarshal(e.Body, &outcome.decision) != nil || !isComplete(&outcome.decision) {
		outcome.err = e.refusal()
	}
	return outcome
}
