package queen_test

import (
	"context"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/queentest"
)

func TestLargeIntegersStayExactInAny(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	echo := func(_ context.Context, job *queen.Job[any]) error { return job.SetResult(job.Data) }
	worker := queen.NewWorker(client, queue, "g", echo, queen.WorkerOptions{ResultTTL: time.Hour})
	go func() { ok(t, worker.Run(ctx)) }()
	pushed := push(ctx, t, client, queue, json.RawMessage(`{"ids":[9007199254740993,-9007199254740993,9007199254740991,7,0.5]}`))
	result, err := queen.Result[map[string]any](ctx, client, pushed, "g")
	ok(t, err)
	ids := []any{json.Number("9007199254740993"), json.Number("-9007199254740993"), 9007199254740991.0, 7.0, 0.5}
	if !reflect.DeepEqual(result["ids"], ids) {
		t.Errorf("the result is %#v", result)
	}
}

func TestSmallNumbersKeepTheirTypesBesideALargeOne(t *testing.T) {
	type line struct{ Price any }
	type order struct {
		line
		ID     any
		Count  json.Number
		Next   *line
		ByName map[string]line
		Pair   [1]any
	}
	const text = `{"Price":1,"ID":9007199254740993,"Count":2,"Next":{"Price":3},"ByName":{"a":{"Price":4}},"Pair":[5]}`
	job := queentest.NewJob[order](t, queen.Message{Queue: "q", Data: json.RawMessage(text)})
	expected := order{line{1.0}, json.Number("9007199254740993"), "2", &line{3.0}, map[string]line{"a": {4.0}}, [1]any{5.0}}
	if !reflect.DeepEqual(job.Data, expected) {
		t.Errorf("the payload is %#v", job.Data)
	}
}
