package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

type command struct {
	Op, Queue, Partition, ID, Debounce, Key       string
	Unique, Name                                  string
	N, Of, Callers                                int
	Data                                          json.RawMessage
	Spread, Alone, Guarded, Replay, Unread        bool
	Timers, InTransaction, Fresh                  bool
	WithdrawMs, TTLSeconds, DebounceMs, MaxWaitMs int
	Seconds                                       float64
	MessageID, Kind, Error                        string
	DelayMs                                       *int
	Partitions, PadBytes                          int
	MaxInFlight, MaxBacklog                       *int
	RatePerSecond                                 *float64
	Settings                                      map[string]json.RawMessage
	Options                                       map[string]any
	Priority                                      queen.Priority
	OnFailure                                     string
	ExpiryMs, DeadlineMs                          int
	Parts                                         []part
	Abort, Checkpoints                            bool
}

// pushed has the results of pushes, by the numbers of their commands.
var pushed sync.Map

// obey returns at the end of the input, when only buffered pushes are left.
func obey(pushes *sync.WaitGroup) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		must(input.Decode(&c))
		if c.Op == "bench" {
			c.bench()
		} else if c.Op == "enqueue" && !c.Alone && !c.InTransaction && c.WithdrawMs == 0 {
			c.submitJob(pushes)
		} else if (c.InTransaction && !c.Alone) || c.Op == "schedule" || c.Op == "scheduleJob" || c.Op == "runTimer" {
			// One at a time, so that a partition or a timer has the order of the commands.
			c.report(c.call())
		} else if c.Op != "push" || c.Alone || c.WithdrawMs > 0 {
			start(&calls, func() { c.report(c.call()) })
		} else if receipt, err := client.Submit(context.Background(), c.message()); err != nil {
			c.report(nil, err)
		} else if !c.Unread {
			start(pushes, func() { c.report(c.stored(receipt.Wait(context.Background()))) })
		}
	}
}

func (c command) message() queen.Message {
	message := queen.Message{Queue: cmp.Or(c.Queue, given.Queue), Partition: c.Partition, Spread: c.Spread, ID: c.ID, Data: c.Data}
	message.Key, message.Partitions = c.Key, c.Partitions
	if c.PadBytes > 0 {
		message.Data = strings.Repeat("x", c.PadBytes)
	}
	return message
}

func limit[T int | float64 | string](value *T) (unchanged queen.Limit[T]) {
	if value == nil {
		return unchanged
	}
	return queen.LimitTo(*value)
}

func (c command) keySettings() queen.KeySettings {
	return queen.KeySettings{
		Group:         decoded[string](c.Settings["group"]),
		Share:         decoded[queen.Share](c.Settings["share"]),
		Separator:     change[string](c.Settings["separator"]),
		RatePerSecond: change[float64](c.Settings["ratePerSecond"]),
		Burst:         change[int](c.Settings["burst"]),
		MaxInFlight:   change[int](c.Settings["maxInFlight"]),
		MaxBacklog:    change[int](c.Settings["maxBacklog"]),
	}
}

func decoded[T any](raw json.RawMessage) (value T) {
	if raw != nil {
		must(json.Unmarshal(raw, &value))
	}
	return value
}

func change[T int | float64 | string](raw json.RawMessage) queen.Limit[T] {
	if string(raw) == "null" {
		return queen.DefaultLimit[T]()
	}
	return limit(decoded[*T](raw))
}

func (c command) stored(it queen.Pushed, err error) (fields, error) {
	pushed.Store(c.N, it)
	return fields{"offset": it.Offset, "id": it.ID, "messageId": it.MessageID, "duplicate": it.Duplicate}, err
}

func (c command) report(result fields, err error) {
	event := "done"
	if err != nil {
		event, result = "failed", describe(err)
	}
	result["op"], result["n"] = c.Op, c.N
	emit(event, result)
}

func (c command) call() (fields, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(time.Duration(c.WithdrawMs)*time.Millisecond, time.Hour))
	defer cancel()
	switch later := queen.After(time.Hour); c.Op {
	case "push":
		return c.stored(client.Push(ctx, c.message()))
	case "enqueue":
		return c.enqueue(ctx)
	case "scheduleJob":
		key, err := c.kind().Schedule(ctx, client, c.Name, "0 0 1 1 *", "", c.Data)
		return fields{"key": key}, err
	case "batch", "batchCounts", "batchCancel", "batchLetters", "batchReplay":
		return c.callBatch(ctx)
	case "jobState":
		state, err := c.job().State(ctx, "")
		return fields{"state": state}, err
	case "jobResult":
		value, err := c.job().Result(ctx, "")
		return fields{"value": value}, err
	case "jobCancel":
		return c.cancelJob(ctx)
	case "repair":
		return c.repair(ctx)
	case "later":
		if c.Debounce == "" {
			key, err := client.PushLater(ctx, later, c.message())
			return fields{"key": key}, err
		}
		key, err := client.Debounce(ctx, c.Debounce, later, c.message())
		return fields{"key": key}, err
	case "schedule":
		return fields{}, client.Schedule(ctx, c.Key, queen.Cron("0 0 1 1 *", ""), queen.Message{Queue: given.Queue, Data: c.Data})
	case "runTimer":
		_, err := client.RunTimer(ctx, given.Queue, c.Key)
		if errors.Is(err, queen.ErrNotFound) {
			return fields{"status": "absent"}, nil
		}
		return fields{"status": "due"}, err
	case "find":
		jobs, err := client.FindJob(ctx, queen.JobQuery{Queue: given.Queue, ID: c.ID, Partition: c.Partition})
		summaries := []fields{}
		for _, job := range jobs {
			summaries = append(summaries, summary(job))
		}
		return fields{"jobs": summaries}, err
	case "letters":
		return c.letters(ctx)
	case "replayAll":
		replayAll := client.ReplayAll
		if c.Fresh {
			replayAll = client.ReplayAllFresh
		}
		count, err := replayAll(ctx, queen.DeadLetterFilter{Queue: given.Queue, Group: given.Group, Key: c.Key})
		return fields{"count": count}, err
	case "cancel":
		cancelled, err := client.Cancel(ctx, given.Queue, c.Partition, c.ID)
		return fields{"heldBy": cancelled.HeldBy}, err
	case "result":
		it, _ := pushed.Load(c.Of)
		message := it.(queen.Pushed)
		message.MessageID = cmp.Or(c.MessageID, message.MessageID)
		value, err := queen.Result[any](ctx, client, message, given.Group)
		return fields{"value": value}, err
	case "configure":
		return fields{}, client.Configure(ctx, given.Queue, c.Options)
	case "configureKeys", "limitKey", "unlimitKey", "pauseKey", "resumeKey", "purgeKey", "keyBacklog":
		return c.callKeys(ctx)
	case "incr":
		tx := client.Begin()
		must(write{Op: "incr", Key: c.Key, Delta: 1, Guarded: c.Guarded}.addTo(ctx, tx))
		return fields{}, client.Commit(ctx, tx)
	case "lock":
		held, err := client.Lock(ctx, given.Queue, queen.LockOptions{TTL: time.Duration(c.TTLSeconds) * time.Second, Renew: true})
		if err != nil {
			return nil, err
		}
		lock.Store(held)
		context.AfterFunc(held.Context(), func() {
			if errors.Is(context.Cause(held.Context()), queen.ErrLockLost) {
				emit("lockLost", fields{})
			}
		})
	case "unlock":
		return fields{}, lock.Load().Release(ctx)
	}
	return fields{}, nil
}

func (c command) callKeys(ctx context.Context) (fields, error) {
	scope := queen.KeyScope{Queue: given.Queue, Key: c.Key}
	switch c.Op {
	case "configureKeys":
		return fields{}, client.ConfigureKeys(ctx, given.Queue, c.keySettings())
	case "limitKey":
		limits := queen.KeyLimits{RatePerSecond: limit(c.RatePerSecond), MaxInFlight: limit(c.MaxInFlight), MaxBacklog: limit(c.MaxBacklog)}
		return fields{}, client.LimitKey(ctx, scope, limits)
	case "unlimitKey":
		return fields{}, client.UnlimitKey(ctx, scope)
	case "pauseKey":
		return fields{}, client.PauseKey(ctx, scope)
	case "resumeKey":
		return fields{}, client.ResumeKey(ctx, scope)
	case "purgeKey":
		purge := client.PurgeKey
		if c.Timers {
			purge = client.PurgeKeyWithTimers
		}
		purged, err := purge(ctx, scope)
		return fields{"messages": purged.Messages, "timers": purged.Timers, "timersLeft": purged.TimersLeft}, err
	default:
		it, err := client.KeyBacklog(ctx, scope)
		return fields{"backlog": it.Backlog, "paused": it.Paused, "maxInFlight": it.MaxInFlight,
			"workerShare": it.WorkerShare, "jobSeconds": it.JobSeconds}, err
	}
}

func summary(job queen.JobReport) fields {
	groups, timeline := [][]any{}, [][]any{}
	for _, it := range job.Groups {
		var blocker *string
		if it.BlockedBy != nil {
			blocker = &it.BlockedBy.ID
		}
		groups = append(groups, []any{it.Name, it.State, it.Failures, cmp.Or(it.LastError, &queen.LastError{}).Error, it.RetryLimit, blocker})
	}
	for _, it := range job.Timeline {
		timeline = append(timeline, []any{it.Type, it.Group, it.Error, it.Data})
	}
	return fields{"partition": job.Partition, "status": job.Status, "groups": groups, "timeline": timeline}
}

func (c command) letters(ctx context.Context) (fields, error) {
	ids, replay := []string{}, client.Replay
	if c.Fresh {
		replay = client.ReplayFresh
	}
	for letter, err := range client.AllDeadLetters(ctx, queen.DeadLetterFilter{Queue: given.Queue, Group: given.Group, Key: c.Key}) {
		if err == nil && c.Replay {
			err = replay(ctx, letter.LetterID)
		}
		if err != nil {
			return nil, err
		}
		ids = append(ids, letter.ID)
	}
	return fields{"ids": ids}, nil
}

func (c command) bench() {
	began, times := time.Now(), make([][]time.Duration, c.Callers)
	var callers sync.WaitGroup
	for caller := range times {
		message := queen.Message{Queue: given.Queue, Partition: fmt.Sprint("caller-", caller), Data: strings.Repeat("x", 254)}
		start(&callers, func() {
			for sent := time.Now(); sent.Sub(began).Seconds() < c.Seconds; sent = time.Now() {
				_, err := client.Push(context.Background(), message)
				must(err)
				times[caller] = append(times[caller], time.Since(sent))
			}
		})
	}
	callers.Wait()
	all := slices.Concat(times...)
	slices.Sort(all)
	emit("bench", fields{"calls": len(all), "seconds": time.Since(began).Seconds(), "p50Ms": all[len(all)/2].Seconds() * 1000})
}
