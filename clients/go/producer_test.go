package queen

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"time"
)

// silentNode holds each request until the test ends, and reports its number of messages.
type silentNode struct {
	t     *testing.T
	sizes chan int
}

func (n silentNode) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	select {
	case n.sizes <- bytes.Count(body, []byte(`"payload"`)):
	default:
	}
	<-n.t.Context().Done()
	return &http.Response{StatusCode: http.StatusNotFound, Body: io.NopCloser(bytes.NewReader([]byte(`{"error":"end"}`)))}, nil
}

func TestWhenASecondPushRequestStarts(t *testing.T) {
	for name, test := range map[string]struct {
		nearFor, stallAfter time.Duration
		// The last of so many pushes starts the request.
		batchSize, pushes int
	}{
		"64 partitions": {nearFor: time.Hour, stallAfter: time.Hour, pushes: 64},
		"full batch":    {nearFor: time.Hour, stallAfter: time.Hour, batchSize: 10, pushes: 9},
		"stalled node":  {nearFor: time.Hour, stallAfter: stallAfter, pushes: 1},
		"distant node":  {stallAfter: time.Hour, pushes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			node := silentNode{t, make(chan int, 2)}
			client, err := New([]string{"http://127.0.0.1:1"}, Options{Transport: node, BatchSize: test.batchSize, Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			p := client.producer
			p.nearUntil, p.pacer.limit = time.Now().Add(test.nearFor), test.stallAfter
			for n := range 1 + test.pushes {
				p.mu.Lock()
				senders := p.senders
				p.mu.Unlock()
				if senders > 1 {
					t.Fatalf("a second request has started for %d pushes", n-1)
				}
				if _, err := client.Submit(t.Context(), Message{Queue: "q", Partition: fmt.Sprint(n)}); err != nil {
					t.Fatal(err)
				}
				if n == 0 {
					<-node.sizes
				}
			}
			select {
			case size := <-node.sizes:
				if size != test.pushes {
					t.Errorf("the second request has %d messages", size)
				}
			case <-time.After(time.Minute):
				t.Error("no second request has started")
			}
		})
	}
}
