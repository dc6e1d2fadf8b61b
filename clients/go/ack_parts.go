package queen

import (
	"context"
	"net/http"
	"slices"
	"time"
)

const ackPartsPath = "/api/v1/ack/parts"

// An ackPart is one worker's share of a request: some of its acks, and the pop for their slots.
type ackPart struct {
	line    *line
	tickets []*ticket

	worker     *consumer
	pop        pop
	popKey     string
	isComplete func(*[]ackResult) bool
}

type partResponse struct {
	Status int
	Body   writeAndPop[[]ackResult]
	err    *Error
}

// sendParts makes one attempt, and gives each ticket its result or its error. It returns the
// failure of the whole request.
func (t *transport) sendParts(parts []*ackPart) *Error {
	call, timeout := request{path: ackPartsPath}, t.Timeout
	bodies := make([][]byte, len(parts))
	for index, it := range parts {
		bodies[index] = it.begin()
		call.hasPops, timeout = call.hasPops || it.pop.partitions > 0, min(timeout, it.worker.attemptTimeout(0))
	}
	// The header applies to every pop, and a batch must not be separated.
	popsBatches := func(it *ackPart) bool { return it.pop.partitions > 0 && !it.worker.separatesJobs() }
	call.separatesJobs = call.hasPops && !slices.ContainsFunc(parts, popsBatches)
	var responses []partResponse
	call.body = list(`{"parts":[`, bodies, "]}")
	call.accept = func(text []byte) bool {
		responses = parseParts(text, parts)
		return responses != nil
	}
	// No worker's context applies, because the end of one must not end the acks of the others.
	sent, err := t.callOnce(context.Background(), call, timeout)
	for index, it := range parts {
		if err != nil {
			it.end(&partResponse{err: err}, sent.sentAt)
		} else {
			it.end(&responses[index], sent.sentAt)
		}
	}
	return err
}

// begin returns the encoded part. end must follow.
func (p *ackPart) begin() []byte {
	c := p.tickets[0].lane.consumer
	fields := struct {
		Queue       string `json:"queue"`
		Query       string `json:"query,omitempty"`
		PopKey      string `json:"popKey,omitempty"`
		SpareLeases bool   `json:"spareLeases,omitempty"`
		MayWait     bool   `json:"mayWait,omitempty"`
	}{Queue: c.queue}
	if p.worker, p.pop = c, c.beginPop(p.tickets); p.pop.partitions > 0 {
		p.popKey = newID()
		fields.Query, fields.PopKey = c.queryFor(p.pop.partitions), p.popKey
		fields.SpareLeases, fields.MayWait = !c.options.NoSpareLeases, p.pop.mayWait
	}
	var body []byte
	body, p.isComplete = c.ackBody(p.tickets)
	// The encoder would scan a raw body again.
	start := mustEncode(fields)
	return list(string(start[:len(start)-1])+`,"body":`, [][]byte{body}, "}")
}

// parseParts returns nil if the text is not the broker's response.
func parseParts(text []byte, parts []*ackPart) []partResponse {
	responses := make([]partResponse, 0, len(parts))
	if decodeResponse(text, &responses) != nil || len(responses) != len(parts) {
		return nil
	}
	// Only a failure needs the text of its element.
	var elements []element
	for index := range responses {
		if it := &responses[index]; it.Status != http.StatusOK || !parts[index].isComplete(&it.Body.Result) {
			if elements == nil && decodeResponse(text, &elements) != nil {
				return nil
			}
			it.err = elements[index].refusal()
		}
	}
	return responses
}

func (p *ackPart) end(response *partResponse, sentAt time.Time) {
	err := response.err
	if p.pop.partitions > 0 {
		response.Body.endPop(p.worker, p.pop, p.popKey, sentAt, err)
	}
	if err != nil && err.kind == ErrUnavailable {
		p.worker.report(err)
	}
	for index, t := range p.tickets {
		// Only a refusal by the worker's own route ends the worker.
		if t.err, t.isShared = err, err != nil; err == nil {
			t.acked = response.Body.Result[index]
		}
	}
}
