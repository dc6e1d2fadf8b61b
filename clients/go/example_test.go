package queen_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/otelqueen"
	"queen.invalid/queen.git/clients/go/queentest"
)

// The examples need an empty broker at QUEEN_URL.
var url = cmp.Or(os.Getenv("QUEEN_URL"), "http://localhost:6632")

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func Example() {
	type Order struct {
		Customer string
		Number   int
	}
	// The jobs of one partition, here one customer, run one at a time and in order.
	billOrder := queen.Kind[Order, struct{}]{
		Name: "order.bill", Queue: "purchases",
		Partition: func(order Order) string { return order.Customer },
	}

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(context.Background())

	_, err = billOrder.Enqueue(ctx, client, Order{"acme", 1}, queen.EnqueueOptions{}) // Returns when the job is on disk.
	check(err)

	bill := billOrder.Handle(func(_ context.Context, job *queen.Job[Order]) (struct{}, error) {
		fmt.Printf("%s: order %d\n", job.Data.Customer, job.Data.Number)
		stop() // A service uses signal.NotifyContext instead.
		return struct{}{}, nil
	})
	check(queen.NewKindWorker(client, "billing", []queen.KindHandler{bill}, queen.KindWorkerOptions{}).Run(ctx))
	// Output: acme: order 1
}

func ExampleNewWorker() {
	type Order struct{ ID int }

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(context.Background())

	// Messages of one partition run one at a time, in order.
	_, err = client.Push(ctx, queen.Message{Queue: "orders", Partition: "customer-42", Data: Order{ID: 1}})
	check(err)

	bill := func(ctx context.Context, job *queen.Job[Order]) error {
		if job.Attempt == 1 {
			return queen.Retry(500 * time.Millisecond) // Any other error follows the queue's retry policy.
		}
		fmt.Printf("%s: billed order %d in attempt %d\n", job.Partition, job.Data.ID, job.Attempt)
		stop() // A service uses signal.NotifyContext instead.
		return nil
	}
	check(queen.NewWorker(client, "orders", "billing", bill, queen.WorkerOptions{Concurrency: 8, StopTimeout: 5 * time.Second}).Run(ctx))
	// Output: customer-42: billed order 1 in attempt 2
}

func ExampleResult() {
	ctx := context.Background()
	client, err := queen.New([]string{url}, queen.Options{})
	check(err)
	defer client.Close(ctx)

	charge := func(ctx context.Context, job *queen.Job[int64]) error {
		if job.Data == 0 {
			return queen.DeadLetter(errors.New("nothing to charge"))
		}
		return errors.Join(
			job.Push(ctx, queen.Message{Queue: "receipts", Partition: job.Partition, Data: job.Data}),
			job.Incr(queen.Key{Namespace: "shop", Name: "revenue"}, job.Data, queen.Forever),
			job.SetResult("charged"),
		)
	}
	worker := queen.NewWorker(client, "payments", "billing", charge, queen.WorkerOptions{ResultTTL: time.Hour})
	go func() { check(worker.Run(ctx)) }()

	for _, amount := range []int64{120, 0} {
		pushed, err := client.Push(ctx, queen.Message{Queue: "payments", Spread: true, Data: amount})
		check(err)
		result, err := queen.Result[string](ctx, client, pushed, "billing")
		if errors.Is(err, queen.ErrJobFailed) {
			result = err.Error()
		}
		fmt.Println(result)
	}

	failed := queen.DeadLetterFilter{Queue: "payments", Group: "billing"}
	for letter, err := range client.AllDeadLetters(ctx, failed) {
		check(err)
		fmt.Println(letter.Error)
	}
	_, err = client.ReplayAll(ctx, failed)
	check(err)
	// Output:
	// charged
	// queen: nothing to charge
	// nothing to charge
}

func ExampleClient_Flush() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(ctx)

	for n := range 100 {
		_, err := client.Submit(ctx, queen.Message{Queue: "readings", Data: n})
		check(err)
	}
	check(client.Flush(ctx))
	// Output:
}

func ExampleOptions_useNumber() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{UseNumber: true})
	check(err)
	defer client.Close(ctx)

	echo := func(_ context.Context, job *queen.Job[map[string]any]) error { return job.SetResult(job.Data) }
	worker := queen.NewWorker(client, "accounts", "echo", echo, queen.WorkerOptions{ResultTTL: time.Hour})
	go func() { check(worker.Run(ctx)) }()
	pushed, err := client.Push(ctx, queen.Message{Queue: "accounts", Data: map[string]int64{"id": 1<<62 + 1}})
	check(err)
	result, err := queen.Result[map[string]any](ctx, client, pushed, "echo")
	check(err)
	fmt.Println(result["id"])
	// Output: 4611686018427387905
}

func ExampleClient_Lock() {
	ctx := context.Background()
	client, err := queen.New([]string{url}, queen.Options{})
	check(err)
	defer client.Close(ctx)

	lock, err := client.Lock(ctx, "report", queen.LockOptions{Wait: true, Renew: true})
	check(err)
	defer lock.Release(ctx)
	tx := client.Begin()
	check(tx.Guard(lock))
	check(tx.Push(ctx, queen.Message{Queue: "reports", Data: "2026-01-31"}))
	check(client.Commit(lock.Context(), tx))

	_, err = client.Lock(ctx, "report", queen.LockOptions{})
	fmt.Println(errors.Is(err, queen.ErrConflict))
	// Output: true
}

func ExampleGet() {
	ctx := context.Background()
	client, err := queen.New([]string{url}, queen.Options{})
	check(err)
	defer client.Close(ctx)

	cart := queen.Key{Namespace: "shop", Name: "cart"}
	_, err = client.Put(ctx, cart, []string{"tea"}, time.Hour)
	check(err)
	items, version, err := queen.Get[[]string](ctx, client, cart)
	check(err)
	_, err = client.PutIf(ctx, cart, append(items, "milk"), time.Hour, version)
	check(err)

	_, err = client.PutIf(ctx, cart, items, time.Hour, version)
	fmt.Println(items, errors.Is(err, queen.ErrConflict))
	// Output: [tea] true
}

func ExampleClient_Schedule() {
	ctx := context.Background()
	client, err := queen.New([]string{url}, queen.Options{})
	check(err)
	defer client.Close(ctx)

	key, err := client.PushLater(ctx, queen.After(time.Hour), queen.Message{Queue: "reminders", Data: 17})
	check(err)
	check(client.Schedule(ctx, "daily", queen.Cron("0 6 * * *", "Europe/Rome"), queen.Message{Queue: "reports"}))
	wasPending, err := client.CancelTimer(ctx, "reminders", key)
	check(err)

	fmt.Println(wasPending)
	// Output: true
}

func ExampleMiddleware() {
	timing := queen.Middleware{
		Handle: func(ctx context.Context, job *queen.Delivery, next func(context.Context) error) error {
			began := time.Now()
			err := next(ctx)
			slog.Info("job ended", "queue", job.Queue, "took", time.Since(began), "error", err)
			return err
		},
	}
	client, err := queen.New([]string{url}, queen.Options{Middleware: []queen.Middleware{otelqueen.Middleware(), timing}})
	check(err)
	defer client.Close(context.Background())

	var health struct{ Status string }
	check(client.Do(context.Background(), "GET", "/health", nil, &health))
	fmt.Println(health.Status)
	// Output: healthy
}

func ExampleClient_LimitKey() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(ctx)

	check(client.Configure(ctx, "calls", map[string]any{"preset": "jobs"}))
	_, err = client.Push(ctx, queen.Message{Queue: "calls", Key: "acme", Spread: true, Data: 17})
	check(err)
	acme := queen.KeyScope{Queue: "calls", Key: "acme"}
	check(client.LimitKey(ctx, acme, queen.KeyLimits{RatePerSecond: queen.LimitTo(5.0), MaxInFlight: queen.LimitTo(2)}))
	check(client.PauseKey(ctx, acme))
	state, err := client.KeyBacklog(ctx, acme)
	check(err)
	fmt.Println(state.Backlog, state.Paused, *state.MaxInFlight)

	check(client.LimitKey(ctx, acme, queen.KeyLimits{MaxInFlight: queen.DefaultLimit[int]()}))
	state, err = client.KeyBacklog(ctx, acme)
	check(err)
	fmt.Println(*state.RatePerSecond, state.MaxInFlight)
	// Output:
	// 1 true 2
	// 5 <nil>
}

func TestAHandlerWithoutABroker(t *testing.T) {
	invoice := func(ctx context.Context, job *queen.Job[int64]) error {
		return errors.Join(
			job.Push(ctx, queen.Message{Queue: "invoices", Data: job.Data}),
			job.Incr(queen.Key{Namespace: "shop", Name: "revenue"}, job.Data, queen.Forever),
			job.CancelTimer("reminders", job.ID),
			job.SetResult(job.Attempt),
		)
	}
	job := queentest.NewJob[int64](t, queen.Message{Queue: "orders", Data: 120})
	check(invoice(t.Context(), job))
	writes := queentest.WritesOf(t, job)
	if string(writes.Pushes[0].Data) != "120" {
		t.Errorf("the pushes are %v", writes.Pushes)
	}
	if writes.Keys[0]["delta"] != 120.0 || writes.Timers[0]["timerKey"] != job.ID || string(writes.Result) != "1" {
		t.Errorf("the writes are %v", writes)
	}
}

func TestWithItsOwnBroker(t *testing.T) {
	client, err := queen.New([]string{queentest.StartBroker(t)}, queen.Options{})
	check(err)
	defer client.Close(t.Context())
	if pushed, err := client.Push(t.Context(), queen.Message{Queue: "orders"}); err != nil || pushed.Offset != 0 {
		t.Errorf("the push returned %v, %v", pushed, err)
	}
}

type Mail struct{ Tenant, To string }

var sendMail = queen.Kind[Mail, string]{
	Name: "mail.send", Queue: "mail", Group: "senders", ResultTTL: time.Hour,
	Key: func(mail Mail) string { return mail.Tenant },
}

func send(_ context.Context, job *queen.Job[Mail]) (string, error) {
	if strings.Contains(job.Data.To, ",") {
		return "", queen.DeadLetter(errors.New("invalid address"))
	}
	return "sent to " + job.Data.To, nil
}

func ExampleKind() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(ctx)

	handlers := []queen.KindHandler{sendMail.Handle(send)}
	worker := queen.NewKindWorker(client, "", handlers, queen.KindWorkerOptions{Skip: []string{"mail.fax"}})
	go func() { check(worker.Run(ctx)) }()

	job, err := sendMail.Enqueue(ctx, client, Mail{Tenant: "acme", To: "ada@acme,test"}, queen.EnqueueOptions{ID: "welcome-ada"})
	check(err)
	_, err = job.Result(ctx, "")
	fmt.Println(err)

	for letter, err := range client.AllDeadLetters(ctx, queen.DeadLetterFilter{Queue: "mail", Error: "invalid address"}) {
		check(err)
		check(client.Repair(ctx, letter.LetterID, Mail{Tenant: "acme", To: "ada@acme.test"}))
	}

	result, err := sendMail.Job(client, "welcome-ada", "acme").Result(ctx, "")
	check(err)
	fmt.Println(result)
	// Output:
	// queen: invalid address
	// sent to ada@acme.test
}

func ExampleKind_unique() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(ctx)

	reindex := queen.Kind[string, struct{}]{
		Name: "page.index", Queue: "search", Group: "indexers",
		Unique: func(page string) string { return page },
	}
	older, err := reindex.Enqueue(ctx, client, "home", queen.EnqueueOptions{})
	check(err)
	_, err = reindex.Enqueue(ctx, client, "home", queen.EnqueueOptions{})
	check(err)
	fmt.Println(older.State(ctx, ""))
	// Output: replaced <nil>
}

var (
	resizeFailed = queen.Kind[string, struct{}]{Name: "photo.failed", Queue: "photos", Group: "albums"}
	resize       = queen.Kind[string, struct{}]{
		Name: "photo.resize", Queue: "photos", Group: "albums",
		OnFailure: resizeFailed, Priority: queen.PriorityLow, Expiry: time.Hour, TimeLimit: time.Minute,
	}
	publish = queen.Kind[string, string]{Name: "album.publish", Queue: "photos", Group: "albums", ResultTTL: time.Hour}
)

func ExampleKind_Batch() {
	ctx := context.Background()
	client, err := queen.FromEnv(queen.Options{})
	check(err)
	defer client.Close(ctx)

	album, err := publish.Batch(ctx, client, "Rome", queen.BatchOptions{ID: "rome"}, func(batch *queen.Batch) error {
		for _, photo := range []string{"forum.jpg", "tiber.jpg", "notes.txt"} {
			if err := resize.EnqueuePart(ctx, batch, photo, queen.PartOptions{ID: photo}); err != nil {
				return err
			}
		}
		return nil // Seals the batch.
	})
	check(err)

	failures := make(chan string, 1)
	handlers := []queen.KindHandler{
		resize.Handle(func(_ context.Context, job *queen.Job[string]) (none struct{}, err error) {
			if !strings.HasSuffix(job.Data, ".jpg") {
				err = queen.DeadLetter(errors.New("not a photo"))
			}
			return none, err
		}),
		resizeFailed.Handle(func(_ context.Context, job *queen.Job[string]) (struct{}, error) {
			failures <- job.Data + ": " + job.Failure.Error
			return struct{}{}, nil
		}),
		publish.Handle(func(_ context.Context, job *queen.Job[string]) (string, error) {
			return fmt.Sprintf("%s has %d of %d photos", job.Data, job.Batch.Completed, job.Batch.Total), nil
		}),
	}
	go func() { check(queen.NewKindWorker(client, "", handlers, queen.KindWorkerOptions{}).Run(ctx)) }()

	summary, err := album.Job.Result(ctx, "")
	check(err)
	counts, err := publish.BatchOf(client, "rome", "").Counts(ctx)
	check(err)
	fmt.Println(summary)
	fmt.Println(counts.Failed, "failed,", <-failures)
	// Output:
	// Rome has 2 of 3 photos
	// 1 failed, notes.txt: not a photo
}

func export(ctx context.Context, job *queen.Job[int]) error {
	var page int
	if _, err := job.LastCheckpoint(ctx, &page); err != nil {
		return err
	}
	for ; page < job.Data; page++ {
		check(job.Push(ctx, queen.Message{Queue: "pages", Data: page}))
		check(job.Progress(page + 1))
		if err := job.Checkpoint(ctx, page+1); err != nil {
			return err
		}
	}
	return sendMail.EnqueueTx(ctx, job.Tx, Mail{Tenant: "acme", To: "ada"}, queen.EnqueueOptions{})
}

func TestAnExportWithoutABroker(t *testing.T) {
	job := queentest.NewJob[int](t, queen.Message{Queue: "exports", Data: 3})
	check(job.Checkpoint(t.Context(), 1))
	check(export(t.Context(), job))
	writes := queentest.WritesOf(t, job)
	if steps := fmt.Sprintf("%s %s", writes.Progress, writes.Checkpoints); steps != "[2 3] [1 2 3]" || writes.Enqueued[2].Kind != "mail.send" {
		t.Errorf("the writes are %v", writes)
	}
}

func TestAProducerWithoutABroker(t *testing.T) {
	client, enqueued := queentest.NewClient(t)
	_, err := sendMail.Enqueue(t.Context(), client, Mail{Tenant: "acme"}, queen.EnqueueOptions{When: queen.After(time.Hour)})
	check(err)
	if job := enqueued()[0]; job.Kind != "mail.send" || job.Key != "acme" || job.Delay != time.Hour {
		t.Errorf("the job is %v", job)
	}
}
