package faithful

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
)

var (
	timeType   = reflect.TypeFor[time.Time]()
	numberType = reflect.TypeFor[json.Number]()
	rawType    = reflect.TypeFor[json.RawMessage]()
)

// A difference is a part that would arrive changed. Its path is built on the way out.
type difference struct{ path, reason string }

func (d *difference) Error() string {
	if d.path == "" {
		return "it " + d.reason
	}
	return fmt.Sprintf("the field %s %s", trimmed(d.path), d.reason)
}

func (d *difference) in(step string) *difference {
	d.path = step + d.path
	return d
}

func trimmed(path string) string { return strings.TrimPrefix(path, ".") }

func changedUnless(isSame bool) *difference {
	if isSame {
		return nil
	}
	return &difference{reason: `would arrive with another value: check its JSON name and its marshalers, or exclude it with json:"-"`}
}

func retyped(t reflect.Type) *difference {
	return &difference{reason: fmt.Sprintf("would lose its type %s in an interface value: declare that type", t)}
}

// keyStep shows only the keys that can be the names of fields.
func keyStep(key reflect.Value) string {
	if key.Kind() != reflect.String || !utf8.ValidString(key.String()) {
		return "[key]"
	}
	return "." + key.String()
}

// unlocked returns an addressable value whose methods can be called, also for an unexported field.
func unlocked(value reflect.Value) reflect.Value {
	if !value.CanAddr() {
		copied := reflect.New(value.Type()).Elem()
		copied.Set(value)
		return copied
	} else if !value.CanInterface() {
		return reflect.NewAt(value.Type(), value.Addr().UnsafePointer()).Elem()
	}
	return value
}

// isNull reports whether a value is nil or empty, or only points to such a value.
func isNull(value reflect.Value) bool {
	switch value.Kind() {
	case reflect.Pointer, reflect.Interface:
		return value.IsNil() || isNull(value.Elem())
	case reflect.Slice, reflect.Map:
		return value.Len() == 0 || (value.Type() == rawType && string(bytes.TrimSpace(value.Bytes())) == "null")
	}
	return false
}

// visited has the pairs of pointers that were followed, because the parts that a marshaler skips may have a cycle.
type visited map[[2]reflect.Value]bool

// compare takes two values of one type.
func (seen visited) compare(given, decoded reflect.Value) *difference {
	found := seen.compareExactly(given, decoded)
	if found != nil && isNormalized(given, decoded) {
		return nil
	}
	return found
}

func (seen visited) compareExactly(given, decoded reflect.Value) *difference {
	t := given.Type()
	switch {
	case t == rawType:
		return changedUnless(hasSameJSON(given, decoded))
	case t == numberType:
		return changedUnless(isSameNumber(given, decoded))
	case t.Kind() == reflect.Struct:
		return seen.compareStructs(unlocked(given), unlocked(decoded))
	}
	switch t.Kind() {
	case reflect.String:
		if given.String() != decoded.String() && !utf8.ValidString(given.String()) {
			return &difference{reason: "is not valid UTF-8: use []byte"}
		}
	case reflect.Pointer:
		return seen.comparePointers(given, decoded)
	case reflect.Interface:
		return seen.compareDynamic(given, decoded)
	case reflect.Slice, reflect.Array:
		return compareLists(given, decoded, seen.compare)
	case reflect.Map:
		return seen.compareMaps(given, decoded)
	case reflect.Func, reflect.Chan:
		return changedUnless(given.IsNil() == decoded.IsNil())
	}
	return changedUnless(given.Equal(decoded))
}

func (seen visited) comparePointers(given, decoded reflect.Value) *difference {
	if given.IsNil() || decoded.IsNil() {
		return changedUnless(isNull(given) && isNull(decoded))
	}
	pair := [2]reflect.Value{given.Elem(), decoded.Elem()}
	if seen[pair] {
		return nil
	}
	seen[pair] = true
	return seen.compare(pair[0], pair[1])
}

func compareLists(given, decoded reflect.Value, compare func(given, decoded reflect.Value) *difference) *difference {
	if given.Len() != decoded.Len() {
		return changedUnless(false)
	}
	if given.Type() == reflect.TypeFor[[]byte]() {
		return changedUnless(bytes.Equal(given.Bytes(), decoded.Bytes()))
	}
	for index := range given.Len() {
		if found := compare(given.Index(index), decoded.Index(index)); found != nil {
			return found.in(fmt.Sprintf("[%d]", index))
		}
	}
	return nil
}

func (seen visited) compareMaps(given, decoded reflect.Value) *difference {
	// A key such as a time can be the same without being ==.
	var byText map[string]reflect.Value
	textOf := func(key reflect.Value) string {
		text, _ := marshal(key.Interface())
		return string(text)
	}
	for entries := given.MapRange(); entries.Next(); {
		key := entries.Key()
		if !decoded.MapIndex(key).IsValid() && hasCodec(key.Type()) {
			if byText == nil {
				byText = map[string]reflect.Value{}
				for _, other := range decoded.MapKeys() {
					byText[textOf(other)] = other
				}
			}
			if other, ok := byText[textOf(key)]; ok && seen.compare(key, other) == nil {
				key = other
			}
		}
		other := decoded.MapIndex(key)
		if !other.IsValid() {
			return changedUnless(false).in(keyStep(key))
		} else if found := seen.compare(entries.Value(), other); found != nil {
			return found.in(keyStep(key))
		}
	}
	return changedUnless(given.Len() == decoded.Len())
}

func (seen visited) compareStructs(given, decoded reflect.Value) *difference {
	t := given.Type()
	if t.ConvertibleTo(timeType) {
		return changedUnless(given.Convert(timeType).Interface().(time.Time).Equal(decoded.Convert(timeType).Interface().(time.Time)))
	}
	fields := fieldsOf(t)
	if len(fields) == 0 && hasCodec(t) {
		return changedUnless(seen.isSameOpaque(given, decoded))
	}
	for _, field := range fields {
		a, b := unlocked(given.Field(field.Index[0])), unlocked(decoded.Field(field.Index[0]))
		// An embedded pointer is allocated only for a field that the JSON has.
		if field.Anonymous && a.Kind() == reflect.Pointer && !a.IsNil() && b.IsNil() {
			b = reflect.New(a.Type().Elem())
		}
		if found := seen.compare(a, b); found != nil {
			return found.in("." + field.Name)
		}
	}
	return nil
}

// isSameOpaque compares structs whose marshalers encode unexported fields, such as big.Int.
func (seen visited) isSameOpaque(given, decoded reflect.Value) bool {
	if isSame, isKnown := askMethods(given, decoded); isKnown {
		return isSame
	}
	for index := range given.NumField() {
		a, b := unlocked(given.Field(index)), unlocked(decoded.Field(index))
		if seen.compare(a, b) == nil {
			continue
		}
		// A field that stays zero, such as a cache, is excluded on purpose, unless the JSON depends on it.
		if !b.IsZero() || decoded.IsZero() || !hasSameJSON(given.Addr(), decoded.Addr()) {
			return false
		}
	}
	return true
}

// askMethods calls a type's own Equal or Cmp.
func askMethods(given, decoded reflect.Value) (isSame, isKnown bool) {
	for name, same := range map[string]any{"Equal": true, "Cmp": 0} {
		method := given.Addr().MethodByName(name)
		for _, other := range []reflect.Value{decoded, decoded.Addr()} {
			if method.IsValid() && method.Type() == reflect.FuncOf([]reflect.Type{other.Type()}, []reflect.Type{reflect.TypeOf(same)}, false) {
				return method.Call([]reflect.Value{other})[0].Interface() == same, true
			}
		}
	}
	return false, false
}

// compareDynamic compares the contents of interface values. A number, a string, a list or a map with
// string keys may arrive as the type that JSON gives it, if it keeps its value.
func (seen visited) compareDynamic(given, decoded reflect.Value) *difference {
	if isNull(given) && isNull(decoded) {
		return nil
	}
	if decoded.Kind() == reflect.Interface {
		decoded = decoded.Elem()
	}
	for given.Kind() == reflect.Interface || (given.Kind() == reflect.Pointer && (!decoded.IsValid() || given.Type() != decoded.Type())) {
		given = given.Elem()
	}
	switch {
	case !given.IsValid() || !decoded.IsValid():
		return changedUnless(false)
	case given.Type() == decoded.Type():
		return seen.compare(given, decoded)
	case given.Type() == rawType:
		// It stands for whatever its JSON is.
		return nil
	case hasCodec(given.Type()):
	case given.CanInt() || given.CanUint() || given.CanFloat() || given.Type() == numberType:
		return changedUnless(isSameNumber(given, decoded))
	case given.Kind() == decoded.Kind() && (given.Kind() == reflect.String || given.Kind() == reflect.Bool):
		return seen.compare(given, decoded.Convert(given.Type()))
	case (given.Kind() == reflect.Slice || given.Kind() == reflect.Array) && decoded.Kind() == reflect.Slice:
		return compareLists(given, decoded, seen.compareDynamic)
	case given.Kind() == reflect.Map && decoded.Type() == reflect.TypeFor[map[string]any]() && given.Type().Key().Kind() == reflect.String:
		for entries := given.MapRange(); entries.Next(); {
			other := decoded.MapIndex(reflect.ValueOf(entries.Key().String()))
			if !other.IsValid() {
				return changedUnless(false).in(keyStep(entries.Key()))
			} else if found := seen.compareDynamic(entries.Value(), other); found != nil {
				return found.in(keyStep(entries.Key()))
			}
		}
		return nil
	}
	return retyped(given.Type())
}

func hasSameJSON(given, decoded reflect.Value) bool {
	a, errA := marshal(given.Interface())
	b, errB := marshal(decoded.Interface())
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

// isSameNumber compares the numbers as JSON writes them.
func isSameNumber(given, decoded reflect.Value) bool {
	if decoded.CanFloat() && given.CanInt() && max(given.Int(), -given.Int()) < 1<<53 {
		return float64(given.Int()) == decoded.Float()
	}
	a, _ := marshal(given.Interface())
	b, _ := marshal(decoded.Interface())
	if bytes.Equal(a, b) {
		return true
	}
	x, isX := new(big.Rat).SetString(string(a))
	y, isY := new(big.Rat).SetString(string(b))
	return isX && isY && x.Cmp(y) == 0
}
