package queen

import "slices"

const (
	pushPath    = "/api/v1/push"
	enqueuePath = "/api/v1/jobs/enqueue"
)

// A route is the format of a producer's requests and responses.
type route struct {
	path, bodyStart string
	// parse returns nil if the response is not the broker's.
	parse func(text []byte, sent []*Receipt) []itemResult
}

var (
	pushRoute    = route{pushPath, `{"items":[`, parsePushes}
	enqueueRoute = route{enqueuePath, `{"jobs":[`, parseJobs}
)

// An itemResult is the broker's result for one message or job.
type itemResult struct {
	// Status is "queued" for a new message, "stored" for a new job, "duplicate" or "error".
	Status, Code, Error string
	// Partition is the whole name, which the broker chooses for a job.
	Partition string
	MessageID string
	// Offset is nil for a job that is a timer.
	Offset *uint64
	// TimerKey is set for a schedule.
	TimerKey string
	// Room is the number of the partition's items that a cap would have taken.
	Room int
}

func (it itemResult) pushed(queue, id string) Pushed {
	pushed := Pushed{Queue: queue, Partition: it.Partition, ID: id, MessageID: it.MessageID, Duplicate: it.Status == "duplicate"}
	if it.Offset != nil {
		pushed.Offset = *it.Offset
	}
	return pushed
}

func parsePushes(text []byte, sent []*Receipt) []itemResult {
	items := make([]struct {
		Status, Code, Error string
		MessageID           string `json:"message_id"`
		Offset              uint64
		Room                int
	}, 0, len(sent))
	if decodeResponse(text, &items) != nil || len(items) != len(sent) {
		return nil
	}
	results := make([]itemResult, len(items))
	for index, it := range items {
		if it.Status != "queued" && it.Status != "duplicate" && it.Status != "error" {
			return nil
		}
		if it.Status == "duplicate" && sent[index].isGenerated {
			// Only a repetition of this call can have stored a generated ID.
			it.Status = "queued"
		}
		results[index] = itemResult{
			Status: it.Status, Code: it.Code, Error: it.Error, Room: it.Room,
			Partition: sent[index].key.partition, MessageID: it.MessageID, Offset: &items[index].Offset,
		}
	}
	return results
}

func parseJobs(text []byte, sent []*Receipt) []itemResult {
	response := struct{ Jobs []itemResult }{make([]itemResult, 0, len(sent))}
	isUnknown := func(it itemResult) bool {
		return it.Status != "stored" && it.Status != "duplicate" && it.Status != "error"
	}
	if decodeResponse(text, &response) != nil || len(response.Jobs) != len(sent) || slices.ContainsFunc(response.Jobs, isUnknown) {
		return nil
	}
	return response.Jobs
}
