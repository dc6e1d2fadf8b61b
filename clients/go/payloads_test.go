package queen_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/queentest"
)

const secret = "otp-493817"

type holder[T any] struct{ Field T }

type (
	refund   struct{ Cents int }
	charge   struct{ Cents int }
	password struct{ text string }
	scaled   int
	fussy    string
	broken   string
	cached   struct {
		n     int
		cache []string
	}
)

func (password) MarshalText() ([]byte, error)       { return []byte("***"), nil }
func (p *password) UnmarshalText(text []byte) error { p.text = string(text); return nil }
func (s scaled) MarshalJSON() ([]byte, error)       { return json.Marshal(int(s) * 100) }
func (*fussy) UnmarshalText(text []byte) error      { return fmt.Errorf("%s has expired", text) }
func (b broken) MarshalText() ([]byte, error)       { return nil, fmt.Errorf("%s is secret", string(b)) }
func (c cached) MarshalJSON() ([]byte, error)       { return json.Marshal(c.n) }
func (c *cached) UnmarshalJSON(text []byte) error   { return json.Unmarshal(text, &c.n) }

// record enqueues a value as a field, and returns the number of recorded jobs.
func record[T any](t *testing.T, value T) (int, error) {
	client, enqueued := queentest.NewClient(t)
	_, err := queen.Kind[holder[T], any]{Name: "a", Queue: "q"}.Enqueue(t.Context(), client, holder[T]{value}, atOnce)
	return len(enqueued()), err
}

func expectSilent(t *testing.T, err error) {
	t.Helper()
	for ; err != nil; err = errors.Unwrap(err) {
		if strings.Contains(err.Error(), "493817") {
			t.Errorf("the error quotes a value: %v", err)
		}
	}
}

func refused[T any](t *testing.T, value T, field string) {
	t.Helper()
	count, err := record(t, value)
	if count > 0 || !errors.Is(err, queen.ErrInvalid) || !strings.Contains(err.Error(), field) {
		t.Errorf("%T: %d jobs were recorded, and the error is %v", value, count, err)
	}
	expectSilent(t, err)
}

func accepted[T any](t *testing.T, value T) {
	t.Helper()
	if count, err := record(t, value); count != 1 {
		t.Errorf("%T: %v", value, err)
	}
}

func TestAPayloadThatJSONWouldChangeIsRefused(t *testing.T) {
	type both struct {
		refund
		charge
	}
	refused[any](t, refund{500}, "Field would lose its type")
	refused[any](t, []byte(secret), "Field")
	refused(t, map[string]any{"at": time.Now()}, "Field.at")
	refused[any](t, json.Number("0.12345678901234567890123"), "Field")
	refused[fmt.Stringer](t, time.Second, "Field")
	refused(t, both{refund: refund{500}}, "Field.refund.Cents")
	refused(t, password{secret}, "Field")
	refused(t, []scaled{0, 493817}, "Field[1]")
	refused(t, secret+"\xff", "Field is not valid UTF-8")
	refused(t, map[string]int{secret + "\xff": 1}, "Field[key]")
	refused(t, []fussy{secret}, "Field[0]")
	refused(t, broken(secret), "Field")
	refused(t, []float64{math.NaN()}, "Field[0]")
}

func TestAPayloadThatSurvivesJSONIsAccepted(t *testing.T) {
	type excluding struct {
		*refund `json:"-"`
		Skipped func() `json:"-"`
		private int
		Empty   []int `json:",omitempty"`
		Any     any
		At      time.Time
	}
	accepted(t, excluding{&refund{1}, func() {}, 1, []int{}, nil, time.Now()})
	accepted(t, map[string]any{"n": 5, "large": uint64(1<<63 + 1), "float": float32(0.1), "round": 1e18, "list": [2]string{}, "map": map[string]bool{"a": true}, "nil": []int(nil)})
	accepted[any](t, json.RawMessage(`{"a": 1}`))
	accepted(t, []json.RawMessage{nil, []byte(`{"a": "<"}`)})
	accepted(t, map[time.Time]*big.Int{time.Now(): big.NewInt(-7)})
	accepted(t, map[int]netip.Addr{1: netip.IPv6Loopback()})
	accepted(t, cached{7, []string{"x"}})
	accepted(t, "\uFFFD")
	accepted(t, []byte{0xff})
}

type (
	email     string
	currency  string
	tags      []string
	seconds   struct{ time.Time }
	card      string
	mixedUp   int
	defaulted struct{ Tries int }
	noted     struct {
		time.Time
		Note string
	}
)

func (e email) MarshalText() ([]byte, error) {
	return []byte(strings.ToLower(strings.TrimSpace(string(e)))), nil
}

func (c *currency) UnmarshalText(text []byte) error {
	*c = currency(strings.ToUpper(string(text)))
	return nil
}

func (t tags) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.Compact(slices.Sorted(slices.Values(t))))
}

func (s seconds) MarshalJSON() ([]byte, error)  { return s.Truncate(time.Second).MarshalJSON() }
func (c card) MarshalText() ([]byte, error)     { return []byte("****" + c[len(c)-2:]), nil }
func (defaulted) MarshalJSON() ([]byte, error)  { return []byte("{}"), nil }
func (d *defaulted) UnmarshalJSON([]byte) error { d.Tries = 3; return nil }
func (m *mixedUp) UnmarshalJSON([]byte) error   { *m = 1; return nil }

func TestAValueThatItsOwnCodecNormalizesIsAccepted(t *testing.T) {
	short := net.IP{127, 0, 0, 1}
	accepted(t, short)
	accepted(t, &net.TCPAddr{IP: short, Port: 80})
	accepted(t, map[string][]net.IPNet{"a": {{IP: short, Mask: net.CIDRMask(8, 32)}}})
	accepted(t, big.NewFloat(0.1))
	accepted(t, regexp.MustCompile("a+"))
	accepted(t, email(" Ada@Example.com"))
	accepted(t, currency("eur"))
	accepted(t, tags{"b", "a", "b"})
	accepted(t, seconds{time.Unix(1, 500)})
}

func TestAValueThatItsOwnCodecLosesIsRefused(t *testing.T) {
	refused(t, card(secret), "Field")
	refused(t, mixedUp(2), "Field")
	refused(t, noted{time.Now(), secret}, "Field.Note")
	refused(t, map[currency]int{"A": 1, "a": 2}, "Field")
	refused(t, defaulted{7}, "Field.Tries")
}

func TestTheAddressOfASocketIsStoredAsAResult(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	ok(t, err)
	defer listener.Close()
	address := listener.Addr().(*net.TCPAddr).IP
	kind := queen.Kind[int, net.IP]{Name: "a", Queue: queue, ResultTTL: time.Hour}
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(func(context.Context, *queen.Job[int]) (net.IP, error) { return address, nil }))
	result, err := enqueue(ctx, t, client, kind, 1, atOnce).Result(ctx, "g")
	ok(t, err)
	expect(t, result.Equal(address), true)
}

func TestAnErrorOfValidateQuotesNoValue(t *testing.T) {
	client, _ := queentest.NewClient(t)
	errExpired := errors.New("has expired")
	kind := queen.Kind[string, any]{Name: "a", Queue: "q", Validate: func(code string) error { return fmt.Errorf("%q %w", code, errExpired) }}
	_, err := kind.Enqueue(t.Context(), client, secret, atOnce)
	expectSilent(t, err)
	expect(t, errors.Is(err, errExpired), true)
}

func TestARepairThatJSONWouldChangeIsRefused(t *testing.T) {
	client, _ := queentest.NewClient(t)
	if err := client.Repair(t.Context(), "id", holder[password]{password{secret}}); !strings.Contains(fmt.Sprint(err), "Field") {
		t.Errorf("the error is %v", err)
	}
}

func TestAnErrorOfAWorkerQuotesNoValue(t *testing.T) {
	type payload struct {
		Small int8
		At    time.Time
		Code  fussy
	}
	r := newRelay(t, queen.Options{})
	ok(t, r.Configure(r.ctx, r.queue, map[string]any{"retryLimit": 0}))
	never := func(context.Context, *queen.Job[payload]) error { return nil }
	go queen.NewWorker(r.Client, r.queue, "g", never, queen.WorkerOptions{ResultTTL: time.Hour}).Run(r.ctx)
	for field, value := range map[string]any{"Small": 493817, "At": "2027-493817", "Code": secret} {
		_, err := queen.Result[any](r.ctx, r.Client, push(r.ctx, t, r.Client, r.queue, map[string]any{field: value}), "g")
		expectSilent(t, err)
		if !errors.Is(err, queen.ErrJobFailed) || !strings.Contains(err.Error(), field) {
			t.Errorf("the error for %s is %v", field, err)
		}
	}
	expect(t, r.hasLogged("493817"), false)
}

func TestAResultThatCannotBeStoredIsADeadLetterAtOnce(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	ok(t, client.Configure(ctx, queue, map[string]any{"retryLimit": 2, "retryDelay": 0}))
	results := []any{refund{500}, math.NaN(), strings.Repeat("x", 70_000), strings.Repeat("x", 2<<20)}
	kind := queen.Kind[int, holder[any]]{Name: "a", Queue: queue, ResultTTL: time.Hour}
	var runs atomic.Int64
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(func(ctx context.Context, job *queen.Job[int]) (holder[any], error) {
		runs.Add(1)
		return holder[any]{results[job.Data]}, job.Incr(queen.Key{Namespace: "test", Name: queue}, 1, time.Hour)
	}))
	for index := range results {
		job, err := kind.Enqueue(ctx, client, index, atOnce)
		ok(t, err)
		if _, err := job.Result(ctx, "g"); !errors.Is(err, queen.ErrJobFailed) || !strings.Contains(err.Error(), "the result cannot be stored") {
			t.Errorf("result %d: %v", index, err)
		}
	}
	expect(t, runs.Load(), int64(len(results)))
	_, _, err := queen.Get[int](ctx, client, queen.Key{Namespace: "test", Name: queue})
	expect(t, errors.Is(err, queen.ErrNotFound), true)
}

func TestAResultThatIsNotStoredIsNotChecked(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	workOn(ctx, t, client, queue, 1, func(_ context.Context, job *queen.Job[int]) error { return job.SetResult(math.NaN()) })
	letters, err := client.DeadLetters(ctx, queue, 0)
	ok(t, err)
	expect(t, len(letters), 0)
}
