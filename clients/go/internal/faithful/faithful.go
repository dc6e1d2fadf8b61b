// Package faithful checks that a value survives its way through JSON. Its errors name the field, and quote no value.
package faithful

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"queen.invalid/queen.git/clients/go/internal/redact"
)

// locateDepthMax ends the search for a field in a value that has a cycle.
const locateDepthMax = 32

// A Decoder is like [json.Unmarshal].
type Decoder func(text []byte, value any) error

// An EncodingError means that the value has no JSON at all.
type EncodingError struct{ error }

func (e EncodingError) Unwrap() error { return e.error }

// Check returns an error unless decoding the JSON of value as a T gives the same value.
func Check[T any](value T, decode Decoder) error {
	return check(reflect.ValueOf(&value).Elem(), decode)
}

// CheckOwnType is like [Check] for the type that a struct has. Any other value only has to have JSON.
func CheckOwnType(value any, decode Decoder) error {
	if given := reflect.ValueOf(value); reflect.Indirect(given).Kind() == reflect.Struct {
		return check(given, decode)
	}
	return Check(value, decode)
}

func check(given reflect.Value, decode Decoder) error {
	if isPlain(given.Type()) && isEncodable(given) {
		return nil
	}
	text, err := marshal(given.Interface())
	if err != nil {
		return EncodingError{encodingError(err, given)}
	}
	if given.Kind() == reflect.Interface && given.NumMethod() == 0 {
		// No type is declared.
		return nil
	}
	decoded := reflect.New(given.Type())
	if err := Decode(text, decoded.Interface(), decode); err != nil {
		return fmt.Errorf("its JSON cannot be decoded: %w", err)
	}
	if found := (visited{}).compare(given, decoded.Elem()); found != nil {
		return found
	}
	return nil
}

// Decode is like decode, but its error names the field, and quotes no value.
func Decode(text []byte, pointer any, decode Decoder) error {
	err := decode(text, pointer)
	if err == nil {
		return nil
	}
	if mismatch := new(json.UnmarshalTypeError); errors.As(err, &mismatch) && mismatch.Field != "" {
		return redact.Error(err, text)
	}
	failsAlike := func(part []byte) bool {
		other := decode(part, reflect.New(reflect.TypeOf(pointer).Elem()).Interface())
		return other != nil && other.Error() == err.Error()
	}
	return inField(redact.Error(err, text), failingMember(text, failsAlike, 0))
}

func inField(err error, path string) error {
	if path == "" {
		return err
	}
	return fmt.Errorf("%w (field %s)", err, trimmed(path))
}

// failingMember returns the path of the member that causes the error on its own. The error of an UnmarshalJSON has none.
func failingMember(text []byte, fails func([]byte) bool, depth int) string {
	var members map[string]json.RawMessage
	var items []json.RawMessage
	switch {
	case depth == locateDepthMax:
	case json.Unmarshal(text, &members) == nil && !fails([]byte("{}")):
		for _, name := range slices.Sorted(maps.Keys(members)) {
			quoted, _ := json.Marshal(name)
			failsInside := func(part []byte) bool { return fails(fmt.Appendf(nil, "{%s:%s}", quoted, part)) }
			if failsInside(members[name]) {
				return "." + name + failingMember(members[name], failsInside, depth+1)
			}
		}
	case json.Unmarshal(text, &items) == nil && !fails([]byte("[]")):
		failsInside := func(part []byte) bool { return fails(fmt.Appendf(nil, "[%s]", part)) }
		if at := slices.IndexFunc(items, func(it json.RawMessage) bool { return failsInside(it) }); at >= 0 {
			return fmt.Sprintf("[%d]", at) + failingMember(items[at], failsInside, depth+1)
		}
	}
	return ""
}

// encodingError omits the text of a marshaler's error, which has seen the value.
func encodingError(err error, value reflect.Value) error {
	if custom := new(json.MarshalerError); errors.As(err, &custom) {
		err = fmt.Errorf("json: error calling the marshaler of type %s", custom.Type)
	} else if !errors.As(err, new(*json.UnsupportedTypeError)) && !errors.As(err, new(*json.UnsupportedValueError)) {
		err = errors.New("json: invalid number or map key")
	}
	return inField(err, unencodablePart(value, 0))
}

// unencodablePart returns the path of the innermost part that has no JSON.
func unencodablePart(value reflect.Value, depth int) string {
	for range locateDepthMax {
		if (value.Kind() == reflect.Pointer || value.Kind() == reflect.Interface) && !value.IsNil() {
			value = value.Elem()
		}
	}
	if depth == locateDepthMax || hasCodec(value.Type()) {
		return ""
	}
	fails := func(part reflect.Value) bool {
		_, err := marshal(part.Interface())
		return err != nil
	}
	switch value = unlocked(value); value.Kind() {
	case reflect.Struct:
		for _, field := range fieldsOf(value.Type()) {
			if part := unlocked(value.Field(field.Index[0])); fails(part) {
				return "." + field.Name + unencodablePart(part, depth+1)
			}
		}
	case reflect.Slice, reflect.Array:
		for index := range value.Len() {
			if fails(value.Index(index)) {
				return fmt.Sprintf("[%d]", index) + unencodablePart(value.Index(index), depth+1)
			}
		}
	case reflect.Map:
		for entries := value.MapRange(); entries.Next(); {
			if fails(entries.Value()) {
				return keyStep(entries.Key()) + unencodablePart(entries.Value(), depth+1)
			}
		}
	}
	return ""
}

// marshal encodes as the client does.
func marshal(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSpace(buffer.Bytes()), err
}
