package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
)

const checkpointBytesMax = 65_536

// A jobPlace names a running job in a request. With a LeaseID, it is the field "job" of a transaction.
type jobPlace struct {
	Queue      string          `json:"queue"`
	Partition  string          `json:"partition"`
	Group      string          `json:"consumerGroup"`
	Offset     uint64          `json:"offset"`
	LeaseID    string          `json:"leaseId,omitempty"`
	Progress   json.RawMessage `json:"progress,omitempty"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
	lane       *lane
}

type recordedSteps struct{ Progress, Checkpoints []json.RawMessage }

type runningJob struct {
	Cancelled  bool
	Checkpoint json.RawMessage
}

func (l *lane) placeOf(job *Delivery) jobPlace {
	return jobPlace{Queue: l.queue, Partition: l.partition, Group: l.group, Offset: job.Offset, lane: l}
}

func (t *transport) readRunning(ctx context.Context, jobs []jobPlace, checkpoints bool, call request) ([]runningJob, *Error) {
	var response struct{ Entries []runningJob }
	call.path, call.body = "/api/v1/jobs/running", mustEncode(map[string]any{"entries": jobs, "checkpoints": checkpoints})
	call.accept = into(&response, func() bool { return len(response.Entries) == len(jobs) })
	_, err := t.call(ctx, call)
	return response.Entries, err
}

// Checkpoint commits the job's writes so far, with a value of up to 65,536 bytes of JSON for the group's next attempt.
// If that commit fails, so does this attempt, even if the handler returns nil. The job's guards stay in force.
// After [ErrFull], the job waits for room and uses no attempt.
func (d *Delivery) Checkpoint(ctx context.Context, value any) error {
	text, err := d.stepValue(value, checkpointBytesMax)
	if err != nil {
		return err
	} else if d.lane == nil {
		return d.add(nil, func() { d.recorded.Checkpoints = append(d.recorded.Checkpoints, text) })
	}
	step := d.lane.placeOf(d)
	step.LeaseID, step.Checkpoint = d.lane.id, text
	err = d.commitSoFar(ctx, &step)
	if failure := new(Error); errors.As(err, &failure) && failure.Code == "job_cancelled" {
		d.lane.withdraw(d.Offset)
	} else if failure.Code == "rejected_ack" {
		d.lane.cancel(ErrLeaseLost)
	} else if failure.kind == ErrFull {
		d.noRoom.Store(failure)
	}
	return err
}

func (tx *Tx) commitSoFar(ctx context.Context, step *jobPlace) error {
	tx.checkpointing.Lock()
	defer tx.checkpointing.Unlock()
	var taken writes
	take := func() {
		taken, tx.writes = tx.writes, writes{guards: tx.guards, checkpoints: tx.checkpoints + 1}
		taken.step, taken.err = step, cmp.Or(tx.checkpointErr, taken.err)
		tx.checkpointErr = errors.New("the handler has returned during a checkpoint")
	}
	err := tx.add(nil, take)
	if err == nil {
		_, err = tx.client.commitWrites(ctx, taken)
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.checkpointErr = err
	return err
}

// LastCheckpoint decodes the value of the job's latest checkpoint into value, and reports whether there is one.
func (d *Delivery) LastCheckpoint(ctx context.Context, value any) (bool, error) {
	if _, err := d.stepValue(nil, checkpointBytesMax); err != nil || (d.lane == nil && d.recorded.Checkpoints == nil) {
		return false, err
	} else if d.lane == nil {
		return true, d.client.decode(d.recorded.Checkpoints[len(d.recorded.Checkpoints)-1], value)
	}
	entries, err := d.lane.transport.readRunning(ctx, []jobPlace{d.lane.placeOf(d)}, true, request{needsPermit: true})
	if err != nil {
		return false, err
	} else if entries[0].Checkpoint == nil {
		return false, nil
	}
	return true, d.client.decode(entries[0].Checkpoint, value)
}

func (d *Delivery) stepValue(value any, bytesMax int) (json.RawMessage, error) {
	text, err := encode(value)
	if d.lane != nil && d.lane.isBatch {
		return nil, invalid("the jobs of a batch worker have no progress or checkpoints: use NewWorker")
	} else if len(text) > bytesMax {
		return nil, invalid("the value has %d bytes of JSON: use at most %d", len(text), bytesMax)
	}
	return text, err
}
