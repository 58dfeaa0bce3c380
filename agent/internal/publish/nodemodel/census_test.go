//go:build integration

package nodemodel_test

import (
	"reflect"
	"strings"
	"testing/synctest"
)

// census counts the entries of the maps and slices that can be reached from a value, by the field that holds them. It
// follows only the product's own types. A new table is therefore counted without being listed anywhere.
type census struct {
	entries map[string]int
	seen    map[visit]bool
}

type visit struct {
	address uintptr
	kind    reflect.Type
}

// takeCensus must be called in a bubble. It reads the values without their locks, once all other goroutines are blocked.
func takeCensus(roots ...any) map[string]int {
	synctest.Wait()
	c := census{map[string]int{}, map[visit]bool{}}
	for _, root := range roots {
		c.walk(reflect.ValueOf(root), "")
	}
	return c.entries
}

func (c census) isNew(v reflect.Value) bool {
	key := visit{v.Pointer(), v.Type()}
	defer func() { c.seen[key] = true }()
	return !c.seen[key] && !v.IsNil()
}

func (c census) walk(v reflect.Value, field string) {
	if strings.HasPrefix(exceptions[field], "history") {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		c.walk(v.Elem(), field)
	case reflect.Pointer:
		if c.isNew(v) {
			c.walk(v.Elem(), field)
		}
	case reflect.Map:
		if !c.isNew(v) {
			return
		}
		c.entries[field] += v.Len()
		for key, value := range v.Seq2() {
			c.walk(key, field)
			c.walk(value, field)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 || !c.isNew(v) {
			return
		}
		c.entries[field] += v.Len()
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			c.walk(v.Index(i), field)
		}
	case reflect.Struct:
		t := v.Type()
		if from := t.PkgPath(); from != "" && !strings.Contains(from, "/fingerpost/") || strings.HasSuffix(from, "_test") {
			return
		}
		name, _, _ := strings.Cut(t.String(), "[")
		for i := range t.NumField() {
			c.walk(v.Field(i), name+"."+t.Field(i).Name)
		}
	default:
	}
}
