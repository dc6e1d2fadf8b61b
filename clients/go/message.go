package queen

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"strings"
	"time"
	"unicode/utf8"

	"queen.invalid/queen.git/clients/go/internal/bridge"
)

const (
	spreadPartitions = 1024
	keyPartitions    = 64
)

// A Message is a payload and its destination.
type Message struct {
	Queue string
	// Partition orders its messages, which run one at a time. The default is "Default".
	Partition string
	// Spread chooses one of 1,024 partitions by the ID, for a job that needs no order. It excludes Partition.
	Spread bool
	// ID is the transactionId, by which the partition detects a duplicate. By default the client generates one.
	ID string
	// Data is encoded as JSON. A [json.RawMessage] keeps its digits.
	Data    any
	Headers map[string]string
	// Key names the customer of a spread message, whose partition is then KEY/spread-N. It must not
	// contain a slash, which must be the queue's separator.
	Key string
	// Partitions is the number of partitions for Spread. The default is 1,024, or 64 with a Key.
	Partitions int
}

// item is a message in a request.
type item struct {
	Queue     string            `json:"queue"`
	Partition string            `json:"partition"`
	ID        string            `json:"transactionId,omitempty"`
	Headers   map[string]string `json:"headers,omitempty"`
	Payload   any               `json:"payload"`
}

// applyPrepare passes a message through the middleware.
func (c *Client) applyPrepare(ctx context.Context, message Message) (Message, error) {
	if len(c.options.Middleware) == 0 {
		return message, nil
	}
	// Only this copy moves to the heap, so a client without middleware allocates nothing here.
	changed := message
	changed.Headers = make(map[string]string, len(message.Headers))
	maps.Copy(changed.Headers, message.Headers)
	for _, middleware := range c.options.Middleware {
		if middleware.Prepare != nil {
			if err := middleware.Prepare(ctx, &changed); err != nil {
				return Message{}, err
			}
		}
	}
	return changed, nil
}

// applyPrepareToRecurring is for the message of a recurring timer, whose occurrences do not belong to the caller's trace.
func (c *Client) applyPrepareToRecurring(ctx context.Context, message Message) (Message, error) {
	changed, err := c.applyPrepare(context.WithValue(ctx, bridge.Recurring{}, true), message)
	if changed.Headers["traceparent"] != message.Headers["traceparent"] {
		delete(changed.Headers, "traceparent")
		delete(changed.Headers, "tracestate")
	}
	return changed, err
}

// prepare passes a plain message through the middleware, and returns its item.
func (c *Client) prepare(ctx context.Context, message Message, spreadBy, newID string) (item, error) {
	message, err := c.applyPrepare(ctx, message)
	if err != nil {
		return item{}, err
	}
	return message.item(spreadBy, newID)
}

// item uses newID if the message has no ID. If it is spread, spreadBy or else its ID chooses the partition.
func (message Message) item(spreadBy, newID string) (item, error) {
	it := item{message.Queue, cmp.Or(message.Partition, "Default"), cmp.Or(message.ID, newID), message.Headers, message.Data}
	switch {
	case !message.Spread && (message.Key != "" || message.Partitions != 0):
		return it, invalid("Key and Partitions need Spread")
	case !message.Spread:
	case message.Partition != "":
		return it, invalid("give either Partition or Spread")
	case message.Partitions < 0:
		return it, invalid("Partitions must not be negative")
	case strings.Contains(message.Key, "/"):
		return it, invalid("the key %q must not contain a slash", message.Key)
	case message.Key != "":
		it.Partition = message.Key + "/" + spread(cmp.Or(spreadBy, it.ID), cmp.Or(message.Partitions, keyPartitions))
	default:
		it.Partition = spread(cmp.Or(spreadBy, it.ID), cmp.Or(message.Partitions, spreadPartitions))
	}
	return it, cmp.Or(checkHeaders(it.Headers), checkNames(it.Queue, it.Partition, it.ID))
}

func checkHeaders(headers map[string]string) error {
	for name, value := range headers {
		if !utf8.ValidString(value) {
			return invalid("the value of the header %q must be UTF-8", name)
		}
	}
	return nil
}

// checkNames refuses what the broker would read as an absent name, and what JSON would turn into another name.
func checkNames(names ...string) error {
	for _, name := range names {
		if name == "" || !utf8.ValidString(name) {
			return invalid("the name %q must be non-empty UTF-8", name)
		}
	}
	return nil
}

// spread hashes as the other libraries do, so that every push of an ID reaches the partition that deduplicates it.
func spread(id string, partitions int) string {
	hash := fnv.New32a()
	hash.Write([]byte(id))
	sum := hash.Sum32()
	return fmt.Sprintf("spread-%d", uint64(sum^sum>>16)%uint64(partitions))
}

func newID() string { return rand.Text() }

func encode(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, invalid("cannot encode the value as JSON: %v", err).withCause(err)
	}
	return buffer.Bytes()[:buffer.Len()-1], nil
}

// mustEncode is for values that have only strings, integers and valid JSON text.
func mustEncode(value any) []byte {
	text, err := encode(value)
	if err != nil {
		panic(err)
	}
	return text
}

// list joins encoded values between start and end.
func list(start string, values [][]byte, end string) []byte {
	size := len(start) + len(values) + len(end)
	for _, value := range values {
		size += len(value)
	}
	text := append(make([]byte, 0, size), start...)
	for index, value := range values {
		if index > 0 {
			text = append(text, ',')
		}
		text = append(text, value...)
	}
	return append(text, end...)
}

// roundUp counts a duration in the API's whole seconds or milliseconds.
func roundUp(duration, unit time.Duration) int64 {
	return int64(duration/unit) + int64(min(max(duration%unit, 0), 1))
}
