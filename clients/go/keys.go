package queen

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"time"
)

// separatorCheckTime is how long the check of the separator may delay a call that has succeeded.
const separatorCheckTime = 5 * time.Second

// A KeyScope names one customer's partitions, in a queue that has a separator (rule K1).
// It has nothing to do with a [Key] of the key/value store.
type KeyScope struct {
	Queue string `json:"queue"`
	Key   string `json:"key"`
	// Group restricts a call to one consumer group. It is optional.
	Group string `json:"consumerGroup,omitempty"`
}

func (s KeyScope) check() error {
	if s.Group != "" {
		return checkNames(s.Queue, s.Key, s.Group)
	}
	return checkNames(s.Queue, s.Key)
}

func (s KeyScope) withGroup(query url.Values) string {
	if s.Group != "" {
		query.Set("consumerGroup", s.Group)
	}
	return query.Encode()
}

// A Limit is a change of one field of [KeyLimits] or [KeySettings].
// The zero value leaves the field as it is.
type Limit[T int | float64 | string] struct {
	value   *T
	isGiven bool
}

// LimitTo sets a field.
func LimitTo[T int | float64 | string](value T) Limit[T] { return Limit[T]{&value, true} }

// DefaultLimit removes a field, so that its default applies again.
// The defaults of [KeyLimits] are the queue's [KeySettings].
func DefaultLimit[T int | float64 | string]() Limit[T] { return Limit[T]{isGiven: true} }

// MarshalJSON returns the value, or null.
func (l Limit[T]) MarshalJSON() ([]byte, error) { return json.Marshal(l.value) }

// KeyLimits are the changes for [Client.LimitKey].
type KeyLimits struct {
	// RatePerSecond limits deliveries, and Burst those at once after an idle period.
	RatePerSecond Limit[float64] `json:"ratePerSecond,omitzero"`
	Burst         Limit[int]     `json:"burst,omitzero"`
	// MaxInFlight limits the leased partitions.
	MaxInFlight Limit[int] `json:"maxInFlight,omitzero"`
	// MaxBacklog is the number of unconsumed messages beyond which pushes are refused.
	MaxBacklog Limit[int] `json:"maxBacklog,omitzero"`
	// A higher Priority goes first. Keys of one priority share by Weight.
	Priority Limit[int] `json:"priority,omitzero"`
	Weight   Limit[int] `json:"weight,omitzero"`
}

// A Share is what the keys of one priority share by weight.
type Share string

const (
	// ShareMessages shares the delivered messages. It is the default.
	ShareMessages Share = "messages"
	// ShareTime shares the workers' time.
	ShareTime Share = "time"
)

// KeySettings are the changes for [Client.ConfigureKeys]. A zero field keeps its value.
type KeySettings struct {
	// A partition's key is its name up to the first Separator. Spread jobs need "/".
	Separator Limit[string] `json:"separator,omitzero"`
	Share     Share         `json:"share,omitzero"`
	// Each of these applies to every key that does not set it in its [KeyLimits].
	RatePerSecond Limit[float64] `json:"ratePerSecond,omitzero"`
	Burst         Limit[int]     `json:"burst,omitzero"`
	MaxInFlight   Limit[int]     `json:"maxInFlight,omitzero"`
	MaxBacklog    Limit[int]     `json:"maxBacklog,omitzero"`
	// Group restricts the changes to one consumer group. It is optional.
	Group string `json:"-"`
}

// ConfigureKeys changes the given settings of all keys of a queue in one step.
func (c *Client) ConfigureKeys(ctx context.Context, queue string, settings KeySettings) error {
	names := []string{queue}
	if settings.Group != "" {
		names = append(names, settings.Group)
	}
	if err := checkNames(names...); err != nil {
		return err
	}
	scope := KeyScope{Queue: queue, Group: settings.Group}
	if err := c.patchLimits(ctx, scope, map[string]any{"perKey": settings}); err != nil {
		return err
	}
	c.checkSeparator(ctx, queue)
	return nil
}

// LimitKey changes the given limits of a key in one step, and keeps all others.
func (c *Client) LimitKey(ctx context.Context, scope KeyScope, limits KeyLimits) error {
	if err := c.patchKey(ctx, scope, &limits); err != nil {
		return err
	}
	c.checkSeparator(ctx, scope.Queue)
	return nil
}

// UnlimitKey removes a key's own limits. The queue's limits for each key then apply.
func (c *Client) UnlimitKey(ctx context.Context, scope KeyScope) error {
	return c.patchKey(ctx, scope, nil)
}

func (c *Client) patchKey(ctx context.Context, scope KeyScope, limits *KeyLimits) error {
	if err := scope.check(); err != nil {
		return err
	}
	return c.patchLimits(ctx, scope, map[string]any{"keys": map[string]any{scope.Key: limits}})
}

func (c *Client) patchLimits(ctx context.Context, scope KeyScope, patch map[string]any) error {
	body, err := encode(patch)
	if err != nil {
		return err
	}
	var document map[string]json.RawMessage
	path := "/api/v1/limits/" + segment(scope.Queue) + "?" + scope.withGroup(url.Values{})
	accept := into(&document, func() bool { return document != nil })
	_, err = c.transport.send(ctx, request{method: http.MethodPatch, path: path, body: body, accept: accept, isMinimal: true})
	return err
}

// PauseKey stops the deliveries of a key. Pushes and running jobs continue.
func (c *Client) PauseKey(ctx context.Context, scope KeyScope) error {
	if err := c.setPause(ctx, "/api/v1/pause", scope); err != nil {
		return err
	}
	c.checkSeparator(ctx, scope.Queue)
	return nil
}

// ResumeKey ends the pause that has exactly this scope.
func (c *Client) ResumeKey(ctx context.Context, scope KeyScope) error {
	return c.setPause(ctx, "/api/v1/resume", scope)
}

func (c *Client) setPause(ctx context.Context, path string, scope KeyScope) error {
	if err := scope.check(); err != nil {
		return err
	}
	var response struct{ Success bool }
	accept := into(&response, func() bool { return response.Success })
	_, err := c.transport.send(ctx, request{path: path, body: mustEncode(scope), accept: accept, check: checkStrict})
	return err
}

// Purged counts what a purge has removed. Pending is the number of unconsumed Messages.
// TimersLeft is the number of timers that will still push to the key.
type Purged struct{ Partitions, Messages, Pending, Bytes, Timers, TimersLeft int64 }

// PurgeKey removes the messages that a key has now. It acts for all groups, so the scope must not
// name one. Dead letters and timers stay.
func (c *Client) PurgeKey(ctx context.Context, scope KeyScope) (Purged, error) {
	return c.purge(ctx, scope, false)
}

// PurgeKeyWithTimers is like [Client.PurgeKey], and also cancels the key's delayed jobs. Recurring timers stay.
func (c *Client) PurgeKeyWithTimers(ctx context.Context, scope KeyScope) (Purged, error) {
	return c.purge(ctx, scope, true)
}

func (c *Client) purge(ctx context.Context, scope KeyScope, cancelsTimers bool) (Purged, error) {
	if scope.Group != "" {
		return Purged{}, invalid("a purge removes messages for all groups: give no Group")
	}
	if err := scope.check(); err != nil {
		return Purged{}, err
	}
	var response struct {
		Purged
		Success bool
	}
	body := map[string]any{"queue": scope.Queue, "key": scope.Key, "idempotencyKey": newID()}
	if cancelsTimers {
		body["timers"] = true
	}
	err := c.transport.post(ctx, "/api/v1/purge", body, &response, func() bool { return response.Success })
	if err == nil {
		c.checkSeparator(ctx, scope.Queue)
	}
	return response.Purged, err
}

// A KeyBacklog is the state of a key.
type KeyBacklog struct {
	// Backlog counts the unconsumed messages of the slowest group.
	Backlog, OldestWaitSeconds           int64
	Partitions, HeldPartitions, InFlight int64
	Paused, NeedsAttention               bool
	// Reason says why the most urgent partition waits, such as "rate_limited".
	Reason, Explanation string
	// A limit is nil if the key has none.
	RatePerSecond           *float64
	MaxInFlight, MaxBacklog *int64
	// WorkerShare is its recent part of the workers' time, from 0 to 1. JobSeconds is how long one
	// of its messages is usually leased. Each is nil if the broker has not measured it.
	WorkerShare, JobSeconds *float64
}

// KeyBacklog returns the state of a key, or the zero value if the broker does not list the key.
func (c *Client) KeyBacklog(ctx context.Context, scope KeyScope) (KeyBacklog, error) {
	if err := scope.check(); err != nil {
		return KeyBacklog{}, err
	}
	var page struct{ Keys []KeyBacklog }
	path := "/api/v1/resources/keys?" + scope.withGroup(url.Values{"queue": {scope.Queue}, "key": {scope.Key}})
	accept := into(&page, func() bool { return page.Keys != nil })
	if _, err := c.transport.send(ctx, request{method: http.MethodGet, path: path, accept: accept}); err != nil {
		return KeyBacklog{}, err
	}
	var backlog KeyBacklog
	if len(page.Keys) > 0 {
		backlog = page.Keys[0]
	}
	if backlog.Partitions == 0 {
		c.checkSeparator(ctx, scope.Queue)
	}
	return backlog, nil
}

// checkSeparator warns if the queue's separator leaves spread jobs outside their keys (rule K2).
func (c *Client) checkSeparator(ctx context.Context, queue string) {
	ctx, cancel := context.WithTimeout(ctx, separatorCheckTime)
	defer cancel()
	var limits struct{ PerKey struct{ Separator string } }
	var page struct{ Keys []struct{} }
	err := c.Do(ctx, http.MethodGet, "/api/v1/limits/"+segment(queue), nil, &limits)
	if separator := limits.PerKey.Separator; err == nil && separator != "" && separator != "/" {
		query := url.Values{"queue": {queue}, "search": {"/spread"}, "limit": {"1"}}
		err = c.Do(ctx, http.MethodGet, "/api/v1/resources/keys?"+query.Encode(), nil, &page)
	}
	// A token for some partitions or groups may not read the limits.
	if err != nil && !errors.Is(err, ErrForbidden) {
		c.transport.Logger.Warn("queen: cannot check the queue's separator", "queue", queue, "error", err)
	} else if len(page.Keys) > 0 {
		c.transport.Logger.Warn("queen: the queue's separator is not /, so its keys do not cover the jobs that were pushed with Key and Spread",
			"queue", queue)
	}
}
