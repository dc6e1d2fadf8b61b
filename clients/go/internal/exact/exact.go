// Package exact decodes JSON without rounding the large integers in interface values.
package exact

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"sync"
)

// safeMax is 2^53-1. A float64 cannot tell any larger integer from its neighbours.
const safeMax = "9007199254740991"

var unmarshaler = reflect.TypeFor[json.Unmarshaler]()

// Unmarshal is like [json.Unmarshal] for one valid value, but a larger integer than safeMax becomes
// a [json.Number] in an interface value.
func Unmarshal(text []byte, value any) error {
	if !canHoldInterface(reflect.TypeOf(value)) || !hasLongDigits(text) {
		return json.Unmarshal(text, value)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(value); err != nil {
		return err
	}
	return visited{}.restoreFloats(reflect.ValueOf(value))
}

// interfaceHolders is the cache of canHoldInterface, by type.
var interfaceHolders sync.Map

// canHoldInterface reports whether any part of a value of the type is an interface value.
func canHoldInterface(t reflect.Type) bool {
	if known, ok := interfaceHolders.Load(t); ok {
		return known.(bool)
	}
	answer := t != nil && reachesInterface(t, map[reflect.Type]bool{})
	interfaceHolders.Store(t, answer)
	return answer
}

func reachesInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	switch seen[t] = true; t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return reachesInterface(t.Elem(), seen)
	case reflect.Struct:
		for index := range t.NumField() {
			if reachesInterface(t.Field(index).Type, seen) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

func hasLongDigits(text []byte) bool {
	digits := 0
	for _, char := range text {
		if char < '0' || char > '9' {
			digits = 0
		} else if digits++; digits == len(safeMax) {
			return true
		}
	}
	return false
}

func isLargeInteger(number json.Number) bool {
	digits := strings.TrimPrefix(string(number), "-")
	isLarge := len(digits) > len(safeMax) || (len(digits) == len(safeMax) && digits > safeMax)
	return isLarge && !strings.ContainsAny(digits, ".eE")
}

// visited has the pointers that were followed, because the caller's value may have had a cycle.
type visited map[reflect.Value]bool

// restoreFloats turns every other number in an interface value into a float64.
func (seen visited) restoreFloats(value reflect.Value) error {
	// Such a type has chosen its own numbers.
	if value.CanAddr() && value.Addr().Type().Implements(unmarshaler) {
		return nil
	}
	switch value.Kind() {
	case reflect.Interface:
		return seen.restoreInterface(value)
	case reflect.Pointer:
		if target := value.Elem(); target.IsValid() && !seen[target] {
			seen[target] = true
			return seen.restoreFloats(target)
		}
	case reflect.Slice, reflect.Array:
		for index := range value.Len() {
			if err := seen.restoreFloats(value.Index(index)); err != nil {
				return err
			}
		}
	case reflect.Map:
		return seen.restoreMap(value)
	case reflect.Struct:
		return seen.restoreStruct(value)
	}
	return nil
}

func (seen visited) restoreInterface(value reflect.Value) error {
	if value.IsNil() || !value.CanSet() {
		return nil
	}
	number, isNumber := value.Interface().(json.Number)
	if !isNumber {
		return seen.restoreFloats(value.Elem())
	}
	if isLargeInteger(number) {
		return nil
	}
	float, err := number.Float64()
	if err == nil {
		value.Set(reflect.ValueOf(float))
	}
	return err
}

func (seen visited) restoreMap(value reflect.Value) error {
	if !value.CanInterface() {
		return nil
	}
	for entries := value.MapRange(); entries.Next(); {
		// An element of a map cannot be changed in place.
		element := reflect.New(value.Type().Elem()).Elem()
		element.Set(entries.Value())
		if err := seen.restoreFloats(element); err != nil {
			return err
		}
		value.SetMapIndex(entries.Key(), element)
	}
	return nil
}

func (seen visited) restoreStruct(value reflect.Value) error {
	for index := range value.NumField() {
		field := value.Type().Field(index)
		if isDecoded := (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-"; !isDecoded {
			continue
		}
		if err := seen.restoreFloats(value.Field(index)); err != nil {
			return err
		}
	}
	return nil
}
