package queen

import (
	"context"
	"encoding/json"
	"math"
	"time"
)

// Forever is the TTL of a key that never expires.
const Forever time.Duration = math.MaxInt64

// A Key names a JSON value in the broker.
type Key struct{ Namespace, Name string }

type keyWrite struct {
	Op         string          `json:"op"`
	Namespace  string          `json:"ns"`
	Key        string          `json:"key"`
	Value      json.RawMessage `json:"value,omitempty"`
	Delta      *int64          `json:"delta,omitempty"`
	TTLSeconds int64           `json:"ttlSeconds,omitempty"`
	Forever    bool            `json:"forever,omitempty"`
	Expect     *uint64         `json:"expect,omitempty"`
	Required   bool            `json:"required,omitempty"`
}

func (tx *Tx) addKey(key Key, write keyWrite, err error) error {
	if write.Namespace, write.Key = key.Namespace, key.Name; err == nil {
		err = checkNames(key.Namespace, key.Name)
	}
	return tx.add(err, func() { tx.keys = append(tx.keys, write) })
}

func expiring(write keyWrite, ttl time.Duration) (keyWrite, error) {
	if ttl <= 0 {
		return write, invalid("the TTL of a key must be positive, or Forever")
	}
	if write.Forever = ttl == Forever; !write.Forever {
		write.TTLSeconds = roundUp(ttl, time.Second)
	}
	return write, nil
}

func putting(value any, ttl time.Duration) (keyWrite, error) {
	text, err := encode(value)
	if err != nil {
		return keyWrite{}, err
	}
	return expiring(keyWrite{Op: "put", Value: text}, ttl)
}

// Put sets a key for ttl, which is rounded up to seconds.
func (tx *Tx) Put(key Key, value any, ttl time.Duration) error {
	write, err := putting(value, ttl)
	return tx.addKey(key, write, err)
}

// PutIf is like [Tx.Put], and commits only if the key has this version. 0 means that it does not exist.
func (tx *Tx) PutIf(key Key, value any, ttl time.Duration, version uint64) error {
	write, err := putting(value, ttl)
	write.Expect, write.Required = &version, true
	return tx.addKey(key, write, err)
}

// Incr adds to a counter, which starts at 0. If the key holds something else, the commit fails.
func (tx *Tx) Incr(key Key, delta int64, ttl time.Duration) error {
	write, err := expiring(keyWrite{Op: "incr", Delta: &delta, Required: true}, ttl)
	return tx.addKey(key, write, err)
}

// Delete deletes a key, if it exists.
func (tx *Tx) Delete(key Key) error { return tx.addKey(key, keyWrite{Op: "delete"}, nil) }

// Require makes the transaction commit only if the key has this version. 0 means that it does not exist.
func (tx *Tx) Require(key Key, version uint64) error {
	return tx.addKey(key, keyWrite{Op: "check", Expect: &version, Required: true}, nil)
}

// mergeKeys adds up increments, and lets a put or a delete replace an earlier write (rule W6).
// The broker refuses any other pair of writes to one key.
func mergeKeys(all []keyWrite) []keyWrite {
	merged, latest := make([]keyWrite, 0, len(all)), map[Key]int{}
	for _, write := range all {
		if write.Expect != nil {
			merged = append(merged, write)
			continue
		}
		key := Key{write.Namespace, write.Key}
		at, isKnown := latest[key]
		if isKnown && write.Delta != nil {
			earlier := merged[at]
			if isKnown = earlier.Delta != nil && earlier.TTLSeconds == write.TTLSeconds; isKnown {
				sum := *earlier.Delta + *write.Delta
				if isKnown = (sum > *earlier.Delta) == (*write.Delta > 0); isKnown {
					write.Delta = &sum
				}
			}
		}
		if isKnown {
			merged[at] = write
		} else {
			latest[key], merged = len(merged), append(merged, write)
		}
	}
	return merged
}

// Put sets a key for ttl, and returns its new version.
func (c *Client) Put(ctx context.Context, key Key, value any, ttl time.Duration) (uint64, error) {
	result, err := c.commitOne(ctx, func(tx *Tx) error { return tx.Put(key, value, ttl) })
	return result.Version, err
}

// PutIf is like [Client.Put]. The error is [ErrConflict] unless the key has this version, or for 0 does not exist.
func (c *Client) PutIf(ctx context.Context, key Key, value any, ttl time.Duration, version uint64) (uint64, error) {
	result, err := c.commitOne(ctx, func(tx *Tx) error { return tx.PutIf(key, value, ttl, version) })
	return result.Version, err
}

// Incr adds to a counter, and returns its new value.
func (c *Client) Incr(ctx context.Context, key Key, delta int64, ttl time.Duration) (int64, error) {
	result, err := c.commitOne(ctx, func(tx *Tx) error { return tx.Incr(key, delta, ttl) })
	var sum int64
	if err == nil && json.Unmarshal(result.Value, &sum) != nil {
		failure := invalid("the counter was changed to %s, which is not an int64", result.Value)
		failure.MayHaveTakenEffect, err = true, failure
	}
	return sum, err
}

// Delete deletes a key, and reports whether it existed.
func (c *Client) Delete(ctx context.Context, key Key) (bool, error) {
	result, err := c.commitOne(ctx, func(tx *Tx) error { return tx.Delete(key) })
	return result.Applied, err
}

type keyRow struct {
	Found   *bool
	Value   json.RawMessage
	Version uint64
}

func (t *transport) readKeys(ctx context.Context, keys []Key, shared *sharedAttempt) ([]keyRow, error) {
	operations := make([]keyWrite, len(keys))
	for index, key := range keys {
		operations[index] = keyWrite{Op: "get", Namespace: key.Namespace, Key: key.Name}
	}
	var response struct{ Results []keyRow }
	accept := into(&response, func() bool {
		for _, row := range response.Results {
			if row.Found == nil {
				return false
			}
		}
		return len(response.Results) == len(keys)
	})
	_, err := t.send(ctx, request{path: "/api/v1/kv", body: mustEncode(operations), accept: accept, shared: shared, needsPermit: shared == nil})
	return response.Results, err
}

// Get returns the value of a key and its version. The error is [ErrNotFound] if the key does not exist.
func Get[T any](ctx context.Context, client *Client, key Key) (value T, version uint64, err error) {
	if err := checkNames(key.Namespace, key.Name); err != nil {
		return value, 0, err
	}
	rows, err := client.transport.readKeys(ctx, []Key{key}, nil)
	if err != nil {
		return value, 0, err
	}
	if !*rows[0].Found {
		return value, 0, newError(ErrNotFound, "the namespace %q has no key %q", key.Namespace, key.Name)
	}
	return value, rows[0].Version, client.decode(rows[0].Value, &value)
}

func (c *Client) decode(text []byte, value any) error {
	if err := c.unmarshal(text, value); err != nil {
		return invalid("the value has another type: %v", err).withCause(err)
	}
	return nil
}
