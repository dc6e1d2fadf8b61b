package queen

import "slices"

// A target is a KV key in its namespace, or a timer in its queue.
type target struct {
	isTimer    bool
	scope, key string
}

func (w writes) targets() []target {
	if w.step != nil {
		// The checkpoints of different jobs have no order.
		return nil
	}
	targets := make([]target, 0, len(w.keys)+len(w.timers))
	for _, write := range w.keys {
		targets = append(targets, target{scope: write.Namespace, key: write.Key})
	}
	for _, timer := range w.timers {
		targets = append(targets, target{isTimer: true, scope: timer.queue, key: timer.key})
	}
	return targets
}

// txOrder chooses the transactions of each request, so that the calls for each target take effect
// in order (rule T1). The committer's mutex guards it.
type txOrder struct {
	waiting []*txCall
	// taken counts the calls for each target that a sender has. They all have the same sender.
	taken map[target]int
}

// take returns the calls of the next request. The sender must release each of them.
func (o *txOrder) take(countMax int) (batch []*txCall) {
	closed, shared := map[target]bool{}, map[target]bool{}
	isShared := func(it target) bool { return shared[it] }
	isClosed := func(it target) bool { return closed[it] || o.taken[it] > 0 }
	kept, size := o.waiting[:0], len(txBatchStart)+len(txBatchEnd)
	for index, call := range o.waiting {
		if len(batch) == countMax || (len(batch) > 0 && size+len(call.body) > requestBytesMax) {
			kept = append(kept, o.waiting[index:]...)
			break
		}
		// Within a request, the broker keeps the order only of transactions without pushes.
		mustWait := slices.ContainsFunc(call.targets, isClosed) || (call.hasPushes && slices.ContainsFunc(call.targets, isShared))
		if mustWait {
			kept = append(kept, call)
		} else {
			batch, size = append(batch, call), size+len(call.body)+1
		}
		for _, it := range call.targets {
			shared[it] = true
			if mustWait || call.hasPushes {
				closed[it] = true
			}
		}
	}
	clear(o.waiting[len(kept):])
	o.waiting = kept
	for _, call := range batch {
		for _, it := range call.targets {
			o.taken[it]++
		}
	}
	return batch
}

// release lets later calls have the targets of one that is not sent again.
func (o *txOrder) release(call *txCall) {
	for _, it := range call.targets {
		if o.taken[it]--; o.taken[it] == 0 {
			delete(o.taken, it)
		}
	}
}

// isBehindRequest reports whether a call has to wait for a request in flight.
func (o *txOrder) isBehindRequest(call *txCall) bool {
	return slices.ContainsFunc(call.targets, func(it target) bool { return o.taken[it] > 0 })
}
