package queen

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
)

var queueOptionNames = []string{
	"preset", "leaseTime", "retryLimit", "retryDelay", "retryBackoff", "retryDelayMax",
	"retryJitter", "maxDeliveries", "onRetriesExhausted", "deadLetterQueue",
	"dlqAfterMaxRetries", "dedupWindowSeconds", "delayedProcessing", "windowBuffer",
	"timeline", "declaredGroupsOnly", "unorderedSpread", "retentionEnabled",
	"retentionSeconds", "completedRetentionSeconds", "maxWaitTimeSeconds", "retentionBytes",
	"compaction", "compactionLagSeconds", "tombstoneRetentionSeconds", "retentionSinkHold",
	"retentionSinkHoldMaxSeconds", "consumedRetentionSeconds", "namespace", "task",
	"encryptionEnabled", "priority", "ttl", "maxSize", "minPopWaitTime", "maxQueueSize",
}

// checkQueueOptions refuses the options that the broker would ignore (rule R13).
func (c *Client) checkQueueOptions(ctx context.Context, queue string, options map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if !slices.Contains(queueOptionNames, name) {
			return invalid("unknown queue option %q: use one of %s", name, strings.Join(queueOptionNames, ", "))
		}
	}
	// The values can have any type that encodes as a number or a boolean.
	text, err := encode(options)
	if err != nil {
		return err
	}
	var given struct {
		RetentionSeconds, CompletedRetentionSeconds float64
		RetentionEnabled                            *bool
	}
	if err := json.Unmarshal(text, &given); err != nil {
		return invalid("invalid retention: %v", err).withCause(err)
	}
	if max(given.RetentionSeconds, given.CompletedRetentionSeconds) <= 0 || given.RetentionEnabled != nil {
		return nil
	}
	// Nil resets the switch, and an omitted one keeps its value.
	if _, isReset := options["retentionEnabled"]; !isReset {
		if isEnabled, err := c.hasRetention(ctx, queue); isEnabled || err != nil {
			return err
		}
	}
	return invalid("retentionSeconds and completedRetentionSeconds have no effect without retentionEnabled: set that too")
}

func (c *Client) hasRetention(ctx context.Context, queue string) (bool, error) {
	if err := checkNames(queue); err != nil {
		return false, err
	}
	var response struct {
		Options *struct{ RetentionEnabled bool }
	}
	accept := into(&response, func() bool { return response.Options != nil })
	_, err := c.transport.send(ctx, request{method: http.MethodGet, path: "/api/v1/resources/queues/" + segment(queue), accept: accept})
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil && response.Options.RetentionEnabled, err
}
