package manifest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// Field is a field of a JSON object that decoding silently skips.
type Field struct {
	Name string
	Path string // including the name, such as spec.rules[0].matches
	// Unknown is set if the type has no field with exactly this name, and Null if the field has no value.
	Unknown, Null bool
	// IsTypo is set if an unknown field is a known one with wrong spelling or indentation.
	IsTypo bool

	hint string
}

// String describes an unknown field and the likely fix.
func (f Field) String() string { return fmt.Sprintf("unknown field %.200q%s", f.Path, f.hint) }

// CheckFields compares a JSON value with the type of into, and returns the fields that are unknown or null. path is the
// position of the value in its object, or empty. Invalid JSON and values of the wrong type are left to the decoder.
func CheckFields(data []byte, into any, path string) []Field {
	var value any
	if json.Unmarshal(data, &value) != nil {
		return nil
	}
	return checkFields(value, reflect.TypeOf(into), path, nil)
}

// checkFields implements CheckFields. outer has the types of the enclosing objects.
func checkFields(value any, t reflect.Type, path string, outer []reflect.Type) (found []Field) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if items, ok := value.([]any); ok && t.Kind() == reflect.Slice {
		for i, item := range items {
			found = append(found, checkFields(item, t.Elem(), fmt.Sprintf("%s[%d]", path, i), outer)...)
		}
	}
	object, _ := value.(map[string]any)
	known, names := fieldsOf(t)
	if known == nil {
		return found
	}
	inner := append(slices.Clip(outer), t)
	for _, name := range slices.Sorted(maps.Keys(object)) {
		f := Field{Name: name, Path: strings.TrimPrefix(path+"."+name, "."), Unknown: known[name] == nil, Null: object[name] == nil}
		if f.Unknown {
			f.hint, f.IsTypo = hintFor(name, t, outer)
		}
		if f.Unknown || f.Null {
			found = append(found, f)
		}
		// encoding/json ignores the case of names.
		if i := slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(n, name) }); i >= 0 {
			found = append(found, checkFields(object[name], known[names[i]], f.Path, inner)...)
		}
	}
	return found
}

// hintFor suggests another spelling or indentation for an unknown field.
func hintFor(name string, of reflect.Type, outer []reflect.Type) (hint string, isTypo bool) {
	const maxName = 100
	known, names := fieldsOf(of)
	hasField := func(t reflect.Type) bool {
		fields, _ := fieldsOf(t)
		return fields[name] != nil
	}
	spelling := suggest.DidYouMean(name[:min(len(name), maxName)], names)
	if slices.ContainsFunc(names, func(n string) bool { return suggest.IsMisspelt(name, n) }) {
		return spelling, true
	}
	for _, n := range names {
		t := known[n]
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if hasField(t) {
			return "; it is a field of " + n + ": check the indentation", true
		}
	}
	if slices.ContainsFunc(outer, hasField) {
		return "; it is a field of an enclosing object: check the indentation", true
	}
	return spelling, false
}

// fieldCache holds the cachedFields of each reflect.Type.
var fieldCache sync.Map

type cachedFields struct {
	types map[string]reflect.Type
	names []string
}

// fieldsOf returns the result of [readFields] and its sorted keys. Both are shared, and must not be modified.
func fieldsOf(t reflect.Type) (types map[string]reflect.Type, names []string) {
	cached, ok := fieldCache.Load(t)
	if !ok {
		types = readFields(t)
		cached, _ = fieldCache.LoadOrStore(t, cachedFields{types, slices.Sorted(maps.Keys(types))})
	}
	fields := cached.(cachedFields)
	return fields.types, fields.names
}

// readFields returns the types of a struct's JSON fields by name. It returns nil for other types, and for types that
// decode themselves.
func readFields(t reflect.Type) map[string]reflect.Type {
	if t.Kind() != reflect.Struct || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return nil
	}
	fields := map[string]reflect.Type{}
	for f := range t.Fields() {
		switch name, _, _ := strings.Cut(f.Tag.Get("json"), ","); {
		case name == "" && f.Anonymous:
			maps.Copy(fields, readFields(f.Type))
		case name != "-" && f.IsExported():
			fields[cmp.Or(name, f.Name)] = f.Type
		}
	}
	if former := formerFields[t]; former != nil {
		maps.Copy(fields, readFields(former))
	}
	return fields
}
