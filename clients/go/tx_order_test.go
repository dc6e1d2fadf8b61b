package queen

import (
	"slices"
	"strings"
	"testing"
)

// callOf takes a letter for each key, a capital one for each timer, and + for a push.
func callOf(text string) *txCall {
	var w writes
	for _, letter := range strings.Split(text, "") {
		if lower := strings.ToLower(letter); lower != letter {
			w.timers = append(w.timers, timerWrite{queue: "s", key: lower})
		} else if letter != "+" {
			w.keys = append(w.keys, keyWrite{Namespace: "s", Key: letter})
		}
	}
	return &txCall{body: []byte(text), targets: w.targets(), hasPushes: strings.Contains(text, "+")}
}

func TestWhichTransactionsShareARequest(t *testing.T) {
	for _, test := range []struct{ inFlight, waiting, taken string }{
		{"", "a a A A", "a a A A"},
		{"a", "a b A", "b A"},
		{"a", "ab b c bc c", "c"},
		{"", "a a+ a b + +", "a b + +"},
		{"", "A+ Ab b", "A+"},
		{"", "a b c d e f", "a b c d e"},
	} {
		o := txOrder{taken: map[target]int{}}
		take := func(calls string) (texts []string, batch []*txCall) {
			for _, text := range strings.Fields(calls) {
				o.waiting = append(o.waiting, callOf(text))
			}
			batch = o.take(5)
			for _, call := range batch {
				texts = append(texts, string(call.body))
			}
			return texts, batch
		}
		_, first := take(test.inFlight)
		texts, batch := take(test.waiting)
		if strings.Join(texts, " ") != test.taken {
			t.Errorf("%+v: the request has %v", test, texts)
		}
		for batch = slices.Concat(first, batch); len(batch) > 0; _, batch = take("") {
			for _, call := range batch {
				o.release(call)
			}
		}
		if len(o.waiting)+len(o.taken) > 0 {
			t.Errorf("%+v: %d calls and %d targets are left", test, len(o.waiting), len(o.taken))
		}
	}
}

func TestASharedRequestHasAtMostOneMiB(t *testing.T) {
	o := txOrder{}
	for _, size := range []int{2 * requestBytesMax, requestBytesMax / 2, requestBytesMax / 2, 1} {
		o.waiting = append(o.waiting, &txCall{body: make([]byte, size)})
	}
	if counts := []int{len(o.take(256)), len(o.take(256)), len(o.take(256))}; !slices.Equal(counts, []int{1, 1, 2}) {
		t.Errorf("the requests have %v transactions", counts)
	}
}
