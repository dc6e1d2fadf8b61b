package queen

import (
	"cmp"
	"context"
	"sync"
	"time"
)

const (
	batchPath = "/api/v1/jobs/batch"
	// These limit one request. A larger part is sent alone.
	batchPartsMax, batchBytesMax = 500, 1 << 20
)

// BatchOptions configure [Kind.Batch] and [Kind.BatchTx].
type BatchOptions struct {
	// ID names the batch, and is that of its finishing job. It is required unless the kind gives one.
	ID string
	// Deadline is the time after which the finishing job runs anyway. The default is seven days.
	Deadline time.Duration
}

// PartOptions configure one part of a batch.
type PartOptions struct {
	// ID replaces the one that the kind gives. A batch stores each ID once.
	ID string
}

// A Batch takes parts while the function of [Kind.Batch] or [Kind.BatchTx] runs. Goroutines can share it.
// If one of its calls fails, the batch is not sealed. It has nothing to do with [NewBatchWorker].
type Batch struct {
	client *Client

	mu       sync.Mutex
	writer   batchWriter
	err      error
	isClosed bool
}

// A batchWriter takes parts to the broker, in requests of its own or in a transaction.
type batchWriter interface {
	add(ctx context.Context, part []byte) error
	flush(ctx context.Context) error
	seal(ctx context.Context) error
	isDuplicate() bool
}

// Batch opens a batch, lets fill add its parts with [Kind.EnqueuePart], and seals it unless fill fails.
// The broker enqueues the job of this kind once, when every part has ended. After an error, call it again.
//
// If the batch was sealed already, fill is not called, and the handle's Duplicate is true. The error is [ErrConflict] with
// the code "batch_ended" if the batch is cancelled or removed meanwhile, or reaches its deadline.
func (k Kind[P, R]) Batch(ctx context.Context, client *Client, payload P, options BatchOptions, fill func(*Batch) error) (*BatchHandle[R], error) {
	job, err := k.finishingJob(ctx, client, payload, options)
	if err != nil {
		return nil, err
	}
	sender := &batchSender{transport: client.transport, job: job}
	if err = sender.send(ctx, false); err == nil && !sender.isDuplicate() {
		err = (&Batch{client: client, writer: sender}).run(ctx, fill)
	}
	if err != nil {
		return nil, err
	}
	handle := newBatchHandle[R](client, job.name, k.Group)
	handle.Job.Pushed, handle.Duplicate = sender.opened.pushed(job.name.Queue, job.name.ID), sender.isDuplicate()
	return handle, nil
}

// EnqueuePart adds a job to a batch. It needs an ID, so that its producer can run again, and the kind needs a Group.
// In [Kind.Batch] it is buffered, and the call waits only to send a full buffer.
func (k Kind[P, R]) EnqueuePart(ctx context.Context, batch *Batch, payload P, options PartOptions) error {
	job, err := k.draftPart(batch.client, payload, options)
	var text []byte
	if err == nil {
		_, text, err = batch.client.encodeInBatch(ctx, job)
	}
	return batch.do(func() error {
		if err != nil {
			return err
		}
		return batch.writer.add(ctx, text)
	})
}

// Flush sends the buffered parts now, so that they can start. In [Kind.BatchTx] it does nothing.
func (b *Batch) Flush(ctx context.Context) error {
	return b.do(func() error { return b.writer.flush(ctx) })
}

// Duplicate reports whether another producer has sealed the batch meanwhile. It then ignores further parts.
func (b *Batch) Duplicate() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.writer.isDuplicate()
}

func (b *Batch) run(ctx context.Context, fill func(*Batch) error) error {
	err := fill(b)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isClosed = true
	if err = cmp.Or(err, b.err); err != nil {
		return err
	}
	return b.writer.seal(ctx)
}

// do runs one step at a time, and none after one has failed.
func (b *Batch) do(step func() error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isClosed {
		return invalid("the batch's function has returned: wait for the work that adds parts")
	}
	if b.err == nil {
		b.err = step()
	}
	return b.err
}

// A batchSender buffers the parts of a client's batch.
type batchSender struct {
	transport *transport
	job       *finishingJob
	parts     [][]byte
	bytes     int
	// opened is the finishing job, from the first response.
	opened    *itemResult
	wasSealed bool
}

func (s *batchSender) isDuplicate() bool { return s.wasSealed }

func (s *batchSender) add(ctx context.Context, part []byte) error {
	if len(s.parts) >= batchPartsMax || s.bytes+len(part) > batchBytesMax {
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	if !s.wasSealed {
		s.parts, s.bytes = append(s.parts, part), s.bytes+len(part)
	}
	return nil
}

func (s *batchSender) flush(ctx context.Context) error {
	if len(s.parts) == 0 {
		return nil
	}
	return s.send(ctx, false)
}

func (s *batchSender) seal(ctx context.Context) error {
	if s.wasSealed {
		return nil
	}
	return s.send(ctx, true)
}

func (s *batchSender) send(ctx context.Context, seals bool) error {
	write := batchWrite{parts: s.parts, seals: seals}
	if s.opened != nil {
		write.messageID = s.opened.MessageID
	}
	if seals {
		write.callKey = newID()
	}
	var response struct {
		itemResult
		Batch *BatchCounts
	}
	accept := into(&response, func() bool { return response.Status == "stored" || response.Status == "duplicate" })
	if _, err := s.transport.send(ctx, request{path: batchPath, body: s.job.with(write), accept: accept}); err != nil {
		return err
	}
	s.parts, s.bytes, s.wasSealed = nil, 0, response.Status == "duplicate"
	if s.opened == nil {
		s.opened = &response.itemResult
	} else if ending := earlyEnding(response.Batch); s.wasSealed && ending != "" {
		return newError(ErrConflict, "the batch %q has ended before it was sealed: %s", s.job.name.ID, ending).withCode("batch_ended")
	}
	return nil
}

// earlyEnding is empty if another producer has sealed the batch.
func earlyEnding(counts *BatchCounts) string {
	if counts == nil {
		return "it was removed"
	}
	return map[string]string{"deadline": "its deadline has passed", "cancelled": "it was cancelled"}[counts.Reason]
}
