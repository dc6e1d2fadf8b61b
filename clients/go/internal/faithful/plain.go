package faithful

import (
	"encoding"
	"encoding/json"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

var (
	codecs = []reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextUnmarshaler](),
	}
	// simpleTag has a name that encoding/json accepts, and no option that could drop a value.
	simpleTag = regexp.MustCompile(`^[\w.-]*(,omitempty)?$`)
	// plainTypes and jsonFields are caches, by type.
	plainTypes, jsonFields sync.Map
)

func hasCodec(t reflect.Type) bool {
	return slices.ContainsFunc(codecs, reflect.PointerTo(t).Implements)
}

// fieldsOf returns the fields of a struct that are not excluded on purpose.
func fieldsOf(t reflect.Type) []reflect.StructField {
	if known, ok := jsonFields.Load(t); ok {
		return known.([]reflect.StructField)
	}
	var fields []reflect.StructField
	for index := range t.NumField() {
		field := t.Field(index)
		inner := field.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		if (field.IsExported() || (field.Anonymous && inner.Kind() == reflect.Struct)) && field.Tag.Get("json") != "-" {
			fields = append(fields, field)
		}
	}
	jsonFields.Store(t, fields)
	return fields
}

// isPlain reports whether JSON can change a value of the type only through its strings and floats.
func isPlain(t reflect.Type) bool {
	if known, ok := plainTypes.Load(t); ok {
		return known.(bool)
	}
	answer := isPlainBelow(t, nil)
	plainTypes.Store(t, answer)
	return answer
}

func isPlainBelow(t reflect.Type, outer []reflect.Type) bool {
	// A value of a recursive type can have a cycle.
	if hasCodec(t) || t == numberType || slices.Contains(outer, t) {
		return false
	}
	switch outer = append(outer, t); t.Kind() {
	case reflect.Interface, reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return false
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return isPlainBelow(t.Elem(), outer)
	case reflect.Map:
		return t.Key().Kind() == reflect.String && !hasCodec(t.Key()) && isPlainBelow(t.Elem(), outer)
	case reflect.Struct:
		names := map[string]bool{}
		for _, field := range fieldsOf(t) {
			tag := field.Tag.Get("json")
			name, _, _ := strings.Cut(tag, ",")
			if name == "" {
				name = field.Name
			}
			if field.Anonymous || names[name] || !simpleTag.MatchString(tag) || !isPlainBelow(field.Type, outer) {
				return false
			}
			names[name] = true
		}
	}
	return true
}

// isEncodable reports whether a value of a plain type has only UTF-8 and finite floats.
func isEncodable(value reflect.Value) bool {
	switch value.Kind() {
	case reflect.String:
		return utf8.ValidString(value.String())
	case reflect.Float32, reflect.Float64:
		return !math.IsNaN(value.Float()) && !math.IsInf(value.Float(), 0)
	case reflect.Pointer:
		return value.IsNil() || isEncodable(value.Elem())
	case reflect.Slice, reflect.Array:
		for index := 0; index < value.Len() && value.Type().Elem().Kind() != reflect.Uint8; index++ {
			if !isEncodable(value.Index(index)) {
				return false
			}
		}
	case reflect.Map:
		for entries := value.MapRange(); entries.Next(); {
			if !isEncodable(entries.Key()) || !isEncodable(entries.Value()) {
				return false
			}
		}
	case reflect.Struct:
		for _, field := range fieldsOf(value.Type()) {
			if !isEncodable(value.Field(field.Index[0])) {
				return false
			}
		}
	}
	return true
}
