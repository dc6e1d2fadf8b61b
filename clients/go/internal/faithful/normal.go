package faithful

import (
	"maps"
	"reflect"
	"strings"
)

// isNormalized reports whether the marshalers of a type have only put a value into their normal form, as those of
// net.IP do with an address of 4 bytes. Equal JSON does not prove that, because a marshaler that masks a secret or
// omits a field also writes the same JSON for both values.
func isNormalized(given, decoded reflect.Value) bool {
	if t := given.Type(); t == timeType || !hasCodec(t) {
		return false
	}
	given, decoded = unlocked(given), unlocked(decoded)
	return normalization{mayRound: hasSameJSON(given.Addr(), decoded.Addr()), seen: visited{}}.keeps(given, decoded)
}

// A normalization compares the parts of a value that has its own marshalers.
type normalization struct {
	// mayRound is true if both values have the same JSON. Their numbers and times then differ only in what it omits.
	mayRound bool
	seen     visited
}

// keeps reports whether decoded has all the content of given.
func (n normalization) keeps(given, decoded reflect.Value) bool {
	given, decoded = unlocked(given), unlocked(decoded)
	t := given.Type()
	if reflect.DeepEqual(given.Interface(), decoded.Interface()) || (isNull(given) && isNull(decoded)) {
		return true
	}
	// The Equal of a struct with exported fields may compare only some of them, such as an ID.
	if t.Kind() != reflect.Struct || len(fieldsOf(t)) == 0 {
		if isSame, _ := askMethods(given, decoded); isSame {
			return true
		}
	}
	switch {
	case t.Kind() == reflect.String:
		return strings.EqualFold(withoutSpaces(given.String()), withoutSpaces(decoded.String()))
	case decoded.IsZero():
		return false
	case isNumber(given) || (t.Kind() == reflect.Struct && t.ConvertibleTo(timeType)):
		return n.mayRound
	case t.Kind() == reflect.Pointer && !given.IsNil():
		pair := [2]reflect.Value{given.Elem(), decoded.Elem()}
		if n.seen[pair] {
			return true
		}
		n.seen[pair] = true
		return n.keeps(pair[0], pair[1])
	case t.Kind() == reflect.Struct:
		return n.keepsFields(given, decoded)
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		// Bytes are neither numbers to round nor a set.
		return t.Elem().Kind() != reflect.Uint8 && (n.keepsItems(given, decoded) || isSameSet(given, decoded))
	}
	return false
}

func (n normalization) keepsFields(given, decoded reflect.Value) bool {
	for index := range given.NumField() {
		field, inner := given.Type().Field(index), n
		// If such a number differs, the marshaler may have omitted it, and the unmarshaler filled in a default.
		if field.IsExported() && isNumber(given.Field(index)) {
			inner.mayRound = false
		}
		if field.Tag.Get("json") != "-" && !inner.keeps(given.Field(index), decoded.Field(index)) {
			return false
		}
	}
	return true
}

func (n normalization) keepsItems(given, decoded reflect.Value) bool {
	keep := func(a, b reflect.Value) *difference { return changedUnless(n.keeps(a, b)) }
	return compareLists(given, decoded, keep) == nil
}

// isSameSet reports whether two lists have the same items, in any order and with any repetitions.
func isSameSet(given, decoded reflect.Value) bool {
	sets := [2]map[any]bool{{}, {}}
	for side, list := range []reflect.Value{given, decoded} {
		for index := range list.Len() {
			if !list.Index(index).Comparable() {
				return false
			}
			sets[side][list.Index(index).Interface()] = true
		}
	}
	return maps.Equal(sets[0], sets[1])
}

func isNumber(value reflect.Value) bool { return value.CanInt() || value.CanUint() || value.CanFloat() }

func withoutSpaces(text string) string { return strings.Join(strings.Fields(text), "") }
