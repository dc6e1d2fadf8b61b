package queen

import "time"

// releaseAfter is how long a partition waits for the release of its whole lease, before it is released alone (rule W26).
const releaseAfter = time.Second

// leasedJob names a job in a release.
type leasedJob struct {
	PartitionID string `json:"partitionId"`
	Offset      uint64 `json:"offset"`
}

// addStarted records the last job that a cancelled handler was given.
func (l *lease) addStarted(job leasedJob) {
	l.state.Lock()
	defer l.state.Unlock()
	l.started = append(l.started, job)
}

// addLeftover records that a lane has ended with messages that the broker may still hold.
func (l *lease) addLeftover(ended *lane) {
	l.hasLeftovers.Store(true)
	l.state.Lock()
	defer l.state.Unlock()
	if l.leftovers = append(l.leftovers, ended); len(l.leftovers) == 1 {
		go func() {
			if sleep(l.ctx, releaseAfter) {
				l.releasePartitions()
			}
		}()
	}
}

// releaseSpare returns the messages of a lane that has got no slot. The lease's other lanes continue.
func (l *lane) releaseSpare() {
	l.state.Lock()
	l.leftovers, l.jobs = append(l.leftovers, l), nil
	l.state.Unlock()
	l.releasePartitions()
}

// release returns the unacknowledged messages.
func (l *lease) release() {
	if _, err := l.transport.call(l.requests, l.releaseCall("release", nil)); err != nil {
		l.log.Warn("queen: cannot release a lease, so its messages return when it expires", "error", err)
	}
}

// releasePartitions does that for the leftovers only. It returns after any earlier call has.
func (l *lease) releasePartitions() {
	l.releasing.Lock()
	defer l.releasing.Unlock()
	l.state.Lock()
	lanes := l.leftovers
	l.leftovers = nil
	l.state.Unlock()
	if len(lanes) == 0 {
		return
	}
	call := l.releaseCall("release-partitions", lanes)
	call.isAside = true
	if _, err := l.transport.call(l.requests, call); err != nil {
		l.hasLeftovers.Store(true)
		l.log.Warn("queen: cannot release some partitions, so they wait for the end of their lease", "error", err)
	}
}

func (l *lease) releaseCall(action string, lanes []*lane) request {
	var response struct{ Released *int }
	call := renewalLimits(l.transport, l.options.Lease)
	call.path, call.failed = "/api/v1/lease/"+segment(l.id)+"/"+action, l.report
	call.deadline = time.Now().Add(min(max(time.Until(l.expiry()), lastAttempt), l.transport.Deadline))
	var body struct {
		PartitionIDs []string    `json:"partitionIds,omitempty"`
		Jobs         []leasedJob `json:"jobs,omitempty"`
		Started      []leasedJob `json:"started,omitempty"`
	}
	for _, it := range lanes {
		if it.isSeparate {
			body.Jobs = append(body.Jobs, leasedJob{it.partitionID, it.first})
		} else {
			body.PartitionIDs = append(body.PartitionIDs, it.partitionID)
		}
	}
	l.state.Lock()
	defer l.state.Unlock()
	body.Started = l.started
	call.body = mustEncode(body)
	call.accept = into(&response, func() bool { return response.Released != nil })
	return call
}
