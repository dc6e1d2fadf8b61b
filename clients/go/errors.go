package queen

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// The kinds of [Error], for [errors.Is]. The status and the code of a response choose the kind; its text never does.
var (
	// ErrUnauthorized means that the token is missing, or that a fresh one was refused.
	ErrUnauthorized = errors.New("unauthorized")
	// ErrForbidden means that the token lacks a role or a grant, or that the feature is disabled.
	ErrForbidden = errors.New("forbidden")
	// ErrInvalid means that an argument is malformed or too large.
	ErrInvalid = errors.New("invalid")
	// ErrNotFound means that the key, message, queue or route does not exist.
	ErrNotFound = errors.New("not found")
	// ErrConflict means that the request contradicts what is stored, as when a condition fails or a lock is held.
	ErrConflict = errors.New("conflict")
	// ErrFull means that a backlog is at its cap, or the tenant at its quota. The same call may succeed later.
	ErrFull = errors.New("full")
	// ErrUnavailable means that no node carried out the call before its deadline, or before its context ended.
	ErrUnavailable = errors.New("unavailable")
	// ErrJobFailed means that the job whose result was awaited has ended without one. For the codes, see [JobHandle.Result].
	ErrJobFailed = errors.New("job failed")
	// ErrClosed means that the client is closed.
	ErrClosed = errors.New("closed")
)

// The reasons for which the context of a handler or a lock ends, as returned by [context.Cause].
var (
	ErrLeaseLost   = errors.New("the lease is lost, or about to expire")
	ErrCancelled   = errors.New("the message was cancelled")
	ErrTimeLimit   = errors.New("the job has reached its time limit")
	ErrAborted     = errors.New("the worker was aborted")
	ErrStopTimeout = errors.New("the worker has reached its stop timeout")
	ErrLockLost    = errors.New("the lock is lost, or about to expire")
)

// Error is a failed call.
type Error struct {
	// Status is the HTTP status, or 0 if there was no response.
	Status int
	// Code is the broker's error code, or the reason for a rollback.
	Code string
	// MayHaveTakenEffect is false if the call has certainly changed nothing.
	MayHaveTakenEffect bool
	// ID is that of a push's message or an enqueue's job. Repeat the call with it, so that nothing is stored twice.
	ID string

	kind, cause error
	text        string
}

func (e *Error) Error() string { return "queen: " + e.text }

// Is reports whether target is the error's kind.
func (e *Error) Is(target error) bool { return target == e.kind }

// ErrorType names the error's kind, such as "invalid". OpenTelemetry reports it as the attribute error.type.
func (e *Error) ErrorType() string { return fmt.Sprint(e.kind) }

// Unwrap returns the cause, such as a network error or that of the caller's context.
func (e *Error) Unwrap() error { return e.cause }

func newError(kind error, format string, arguments ...any) *Error {
	return &Error{kind: kind, text: fmt.Sprintf(format, arguments...)}
}

func invalid(format string, arguments ...any) *Error {
	return newError(ErrInvalid, format, arguments...)
}

func (e *Error) withCode(code string) *Error {
	e.Code = code
	return e
}

func (e *Error) withCause(cause error) *Error {
	e.cause = cause
	return e
}

// isAboutContent reports whether one item of the request can have caused the refusal.
func (e *Error) isAboutContent() bool { return e.kind == ErrInvalid || e.kind == ErrForbidden }

func isFull(code string) bool { return code == "backlog_full" || code == "quota_exceeded" }

// refusal is the error for a response that is not a success.
func refusal(url string, status int, text []byte) *Error {
	var body struct {
		Error                *string
		Code, Reason, Detail string
		Results              json.RawMessage
	}
	if status < 400 || json.Unmarshal(text, &body) != nil || body.Error == nil {
		err := newError(ErrUnavailable, "%s responded %d: %.200q", url, status, text)
		err.Status, err.MayHaveTakenEffect = status, status != http.StatusTooManyRequests
		// A request that is too large stays so, whoever refuses it.
		if status == 413 || status == 414 || status == 431 {
			err.kind, err.MayHaveTakenEffect = ErrInvalid, false
		}
		return err
	}
	// The routes of keys, locks and timers have the code in reason, and the message in detail.
	err := &Error{Status: status, Code: body.Code, kind: ErrInvalid, text: *body.Error}
	if body.Code == "" {
		err.Code = body.Reason
	}
	if body.Detail != "" {
		err.text = body.Detail
	}
	switch {
	case isFull(err.Code):
		// A push with results may have stored the items of other partitions.
		err.kind, err.MayHaveTakenEffect = ErrFull, body.Results != nil
	case status == 408 || status == 429 || status >= 500:
		err.kind, err.MayHaveTakenEffect = ErrUnavailable, status >= 500 && err.Code != "standby"
		err.text = fmt.Sprintf("%s responded %d: %s", url, status, err.text)
	case status == 401:
		err.kind = ErrUnauthorized
	case status == 403:
		err.kind = ErrForbidden
	case status == 404:
		err.kind = ErrNotFound
	case status == 409:
		err.kind = ErrConflict
	}
	return err
}

// rejection is the error for a refused item or a rollback, inside a successful response.
func rejection(code, text string) *Error {
	kind := ErrInvalid
	switch {
	case isFull(code):
		kind = ErrFull
	case code == "kv_precondition" || code == "duplicate" || code == "rejected_ack" || code == "job_cancelled":
		kind = ErrConflict
	case code == "queue_not_found":
		kind = ErrNotFound
	}
	return &Error{Code: code, kind: kind, text: text}
}

// Retry returns the error with which a handler asks for its message again after a delay.
// It does not count towards the queue's retryLimit. An error that wraps it, such as
// errors.Join(err, Retry(delay)), is stored as the job's last error. Do that in an outage:
// only a retry with an error holds back the backlog of an unordered partition.
func Retry(delay time.Duration) error { return &retry{delay: delay} }

// RetryKey is like [Retry], and makes all partitions of the message's key wait.
func RetryKey(delay time.Duration) error { return &retry{delay: delay, isWholeKey: true} }

// IsRetry reports whether err asks for a retry: it wraps an error from [Retry] or [RetryKey], and
// no [DeadLetter] is further out.
func IsRetry(err error) bool {
	_, isRetry := outermost(err).(*retry)
	return isRetry
}

// outermost returns the retry or dead letter that is wrapped least, or nil (rule W5).
// Of two that are joined, it returns the retry.
func outermost(err error) error {
	for level := []error{err}; len(level) > 0; {
		var inner []error
		var dead error
		for _, wrapper := range level {
			switch it := wrapper.(type) {
			case *retry:
				return it
			case *deadLetter:
				dead = it
			case interface{ Unwrap() error }:
				inner = append(inner, it.Unwrap())
			case interface{ Unwrap() []error }:
				inner = append(inner, it.Unwrap()...)
			}
		}
		if dead != nil {
			return dead
		}
		level = inner
	}
	// Some lists of errors show their items only through an As method.
	var hidden decider
	errors.As(err, &hidden)
	return hidden
}

// IsDeadLetter reports whether err asks for a dead letter.
func IsDeadLetter(err error) bool {
	_, isDead := outermost(err).(*deadLetter)
	return isDead
}

// A decider is an error that chooses the outcome of a job.
type decider interface {
	error
	decides()
}

func (*retry) decides()      {}
func (*deadLetter) decides() {}

// DeadLetter returns the error with which a handler makes its message a dead letter at once.
func DeadLetter(reason error) error {
	if reason == nil {
		reason = errors.New("the handler gave no reason")
	}
	return &deadLetter{reason}
}

type retry struct {
	delay      time.Duration
	isWholeKey bool
	// refusal is set if a cap has refused the job's writes.
	refusal string
	// unknownKind is set if the worker has no handler for the job's kind.
	unknownKind *string
}

func (r *retry) Error() string { return fmt.Sprintf("retry after %v", r.delay) }

type deadLetter struct{ reason error }

func (d *deadLetter) Error() string   { return fmt.Sprint(d.reason) }
func (d *deadLetter) Unwrap() error   { return d.reason }
func (*deadLetter) ErrorType() string { return "DeadLetter" }
