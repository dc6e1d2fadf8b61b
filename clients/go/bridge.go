package queen

import (
	"context"
	"time"

	"queen.invalid/queen.git/clients/go/internal/bridge"
)

func init() {
	bridge.Deliver = func(message any) (any, error) {
		tx := &Tx{client: &Client{}, isJob: true}
		it, err := tx.client.prepare(context.Background(), message.(Message), "", newID())
		if err != nil {
			return nil, err
		}
		payload, err := encode(it.Payload)
		now := time.Now()
		return &Delivery{
			Tx: tx, Queue: it.Queue, Group: "test", Partition: it.Partition, ID: it.ID, MessageID: newID(),
			Attempt: 1, CreatedAt: now, EnqueuedAt: now, Headers: it.Headers, JSON: payload, recorded: &recordedSteps{},
		}, err
	}
	bridge.Writes = func(delivery any) (body, result, steps []byte, err error) {
		job := delivery.(*Delivery)
		added := job.snapshot()
		return added.body(nil), mustEncode(job.result.Load()), mustEncode(job.recorded), added.err
	}
}
