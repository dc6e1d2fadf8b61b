package queen

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	readJobsMax  = 200
	longReadsMax = 4
	// longReadWait is below the read timeout of a usual proxy, as a worker's poll is.
	longReadWait = 3 * time.Second
	// The short read waits for shortReadWait, or for rotatingReadWait if further jobs are queued behind it.
	shortReadWait    = 250 * time.Millisecond
	rotatingReadWait = 50 * time.Millisecond
)

// A jobName identifies a job in a read or a cancel.
type jobName struct {
	Queue     string `json:"queue"`
	ID        string `json:"transactionId"`
	Kind      string `json:"kind,omitempty"`
	Key       string `json:"key,omitempty"`
	Partition string `json:"partition,omitempty"`
}

// learn replaces the customer key with the partition, if that is known. The broker takes only one of them.
func (n *jobName) learn(partition string) {
	if partition != "" {
		n.Key, n.Partition = "", partition
	}
}

type jobRead struct {
	jobName
	Group       string  `json:"consumerGroup"`
	MessageID   string  `json:"messageId,omitempty"`
	Offset      *uint64 `json:"offset,omitempty"`
	WantsResult bool    `json:"result,omitempty"`
}

// A jobEntry is the response to a jobRead. With the status 200, Code and Error say why an ended job has no result.
type jobEntry struct {
	Status                        int
	Ended                         bool
	State, Partition, Code, Error string
	Progress, Result              json.RawMessage
}

func (e jobEntry) refusal() *Error {
	if e.Status == http.StatusOK {
		return nil
	}
	return refusal("the broker", e.Status, mustEncode(map[string]string{"code": e.Code, "error": e.Error}))
}

// readJobs lets the broker wait for call.wait, until one of the jobs has ended.
func (t *transport) readJobs(ctx context.Context, jobs []jobRead, call request) ([]jobEntry, *Error) {
	var response struct{ Jobs []jobEntry }
	call.path, call.body = "/api/v1/jobs/read", mustEncode(map[string]any{"jobs": jobs, "waitMs": call.wait.Milliseconds()})
	call.accept = into(&response, func() bool { return len(response.Jobs) == len(jobs) })
	call.timeout = t.Timeout + call.wait
	call.deadline = time.Now().Add(t.Deadline + call.wait*time.Duration(len(t.urls)))
	_, err := t.call(ctx, call)
	return response.Jobs, err
}

// A jobWait is a caller that waits for the end of a job. The mutex of jobWaits guards it.
type jobWait struct {
	wanted jobRead
	entry  jobEntry
	err    *Error
	// isOver means that done is closed, or that the caller has left.
	isOver bool
	done   chan struct{}
}

// jobWaits shares reads between the callers that wait for jobs. A read cannot take further jobs once it
// is sent. So while all long reads are in flight, one short read takes the other jobs in turn.
type jobWaits struct {
	transport *transport

	mu sync.Mutex
	// These have the waits that are in no request. Those in unread have not been in one yet.
	unread, queued []*jobWait
	longReads      int
	hasShortRead   bool
}

// await returns the entry of a job that has ended. After an error, the entry has at most the partition.
func (j *jobWaits) await(ctx context.Context, wanted jobRead) (jobEntry, error) {
	w := &jobWait{wanted: wanted, done: make(chan struct{})}
	j.mu.Lock()
	j.unread = append(j.unread, w)
	j.dispatch()
	j.mu.Unlock()
	var err *Error
	select {
	case <-w.done:
	case <-ctx.Done():
		err = newError(ErrUnavailable, "the job has no result yet: %v", ctx.Err()).withCause(ctx.Err())
	case <-j.transport.alive.Done():
		err = newError(ErrClosed, "the client is closed")
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if !w.isOver {
		// During an outage, no read would come by to remove it.
		j.unread, j.queued = without(j.unread, w), without(j.queued, w)
		w.end(jobEntry{Partition: w.wanted.Partition}, err)
	}
	if w.err != nil {
		return w.entry, w.err
	}
	return w.entry, nil
}

func (w *jobWait) end(entry jobEntry, err *Error) {
	if !w.isOver {
		w.isOver, w.entry, w.err = true, entry, err
		close(w.done)
	}
}

func (j *jobWaits) count() int { return len(j.unread) + len(j.queued) }

// dispatch starts as many reads as are needed and allowed.
func (j *jobWaits) dispatch() {
	for j.count() > 0 && (j.longReads < longReadsMax || !j.hasShortRead) && j.transport.alive.Err() == nil {
		waits, wait := j.take(), shortReadWait
		if j.longReads < longReadsMax {
			j.longReads, wait = j.longReads+1, longReadWait
		} else if j.hasShortRead = true; j.count() > 0 {
			wait = rotatingReadWait
		}
		go j.run(waits, wait)
	}
}

// take prefers the new waits, but leaves half of a request to the others.
func (j *jobWaits) take() []*jobWait {
	newer := min(len(j.unread), readJobsMax-min(len(j.queued), readJobsMax/2))
	older := min(len(j.queued), readJobsMax-newer)
	waits := slices.Concat(j.unread[:newer], j.queued[:older])
	j.unread, j.queued = slices.Delete(j.unread, 0, newer), slices.Delete(j.queued, 0, older)
	return waits
}

// run makes one read, and queues the jobs that have not ended.
func (j *jobWaits) run(waits []*jobWait, wait time.Duration) {
	began := time.Now()
	hasNews := j.read(waits, wait)
	if !hasNews {
		// A node that is stopping or overloaded responds without waiting.
		sleep(j.transport.alive, min(wait, shortReadWait)-time.Since(began))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.queued = append(j.queued, slices.DeleteFunc(waits, func(w *jobWait) bool { return w.isOver })...)
	if wait == longReadWait {
		j.longReads--
	} else {
		j.hasShortRead = false
	}
	// Idle jobs wait for the short read's end, so that its jobs can join them in one long read.
	if hasNews || !j.hasShortRead {
		j.dispatch()
	}
}

// read reports whether any of the jobs has ended or was refused. An outage ends no wait.
func (j *jobWaits) read(waits []*jobWait, wait time.Duration) (hasNews bool) {
	jobs := make([]jobRead, len(waits))
	j.mu.Lock()
	for index, w := range waits {
		jobs[index] = w.wanted
	}
	j.mu.Unlock()
	isWanted := func() bool {
		j.mu.Lock()
		defer j.mu.Unlock()
		return slices.ContainsFunc(waits, func(w *jobWait) bool { return !w.isOver })
	}
	entries, err := j.transport.readJobs(j.transport.alive, jobs, request{wait: wait, begin: isWanted})
	switch {
	case err != nil && err.kind == ErrUnavailable:
		return false
	case err != nil && err.isAboutContent() && len(waits) > 1:
		// The refusal can concern any one job.
		hasNews = j.read(waits[:len(waits)/2], 0)
		return j.read(waits[len(waits)/2:], 0) || hasNews
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for index, w := range waits {
		if err != nil {
			own := *err
			w.end(jobEntry{}, &own)
		} else if entry := entries[index]; entry.Ended || entry.Status != http.StatusOK {
			w.end(entry, entry.refusal())
		} else {
			w.wanted.learn(entry.Partition)
			continue
		}
		hasNews = true
	}
	return hasNews
}
