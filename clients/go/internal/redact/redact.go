// Package redact removes the values of a payload from its errors, which reach logs and dead letters.
// Their texts come from the application's decoders and validators, so the values have to be searched for.
package redact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	hidden = "[value]"
	// A shorter value is hidden only in quotes. It would otherwise match ordinary words.
	wordBytesMin = 3
	// A value of this length is also hidden inside a word.
	partBytesMin = 8
)

// A redacted error still matches its original, but does not unwrap to it.
type redacted struct {
	text     string
	original error
}

func (r *redacted) Error() string        { return r.text }
func (r *redacted) Is(target error) bool { return errors.Is(r.original, target) }
func (r *redacted) As(target any) bool   { return errors.As(r.original, target) }

// Error returns err itself, unless it shows a value of the payload, which is JSON text.
func Error(err error, payload []byte) error {
	text := err.Error()
	if mismatch := new(json.UnmarshalTypeError); errors.As(err, &mismatch) && strings.HasPrefix(mismatch.Value, "number ") {
		text = strings.ReplaceAll(text, mismatch.Value, "number")
	}
	if parsing := new(time.ParseError); errors.As(err, &parsing) {
		// It also quotes parts of the value.
		text = strings.ReplaceAll(text, parsing.Error(), "invalid time: use the layout "+parsing.Layout)
	}
	for _, value := range valuesOf(payload) {
		text = without(text, value)
	}
	if text == err.Error() {
		return err
	}
	return &redacted{text, err}
}

// valuesOf returns the longest first.
func valuesOf(payload []byte) (values []string) {
	var root any
	decoder := json.NewDecoder(bytes.NewReader(payload))
	if decoder.UseNumber(); decoder.Decode(&root) != nil {
		return nil
	}
	for pending := []any{root}; len(pending) > 0; pending = pending[1:] {
		switch value := pending[0].(type) {
		case string:
			quoted := strconv.Quote(value)
			values = append(values, value, strings.TrimSpace(value), quoted[1:len(quoted)-1])
		case json.Number:
			values = append(values, string(value))
		case []any:
			pending = append(pending, value...)
		case map[string]any:
			for _, field := range value {
				pending = append(pending, field)
			}
		}
	}
	slices.SortFunc(values, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return values
}

var wordByte = regexp.MustCompile(`\w`)

func without(text, value string) string {
	if value == "" || !strings.Contains(text, value) {
		return text
	}
	parts := strings.Split(text, value)
	var result strings.Builder
	for index, part := range parts[:len(parts)-1] {
		before, after := part[max(len(part)-1, 0):], parts[index+1][:min(len(parts[index+1]), 1)]
		isWord := !wordByte.MatchString(before + after)
		isQuoted := strings.ContainsAny(before, "\"'`")
		if result.WriteString(part); len(value) >= partBytesMin || (isWord && (len(value) >= wordBytesMin || isQuoted)) {
			result.WriteString(hidden)
		} else {
			result.WriteString(value)
		}
	}
	return result.String() + parts[len(parts)-1]
}
