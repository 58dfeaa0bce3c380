package adminapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// Override returns a JSON object with the fields of a struct or map, followed by the other fields of the original in
// their order. The original may be nil.
func Override(original json.RawMessage, fields any) (json.RawMessage, error) {
	encoded, err := json.Marshal(fields)
	if err != nil || original == nil {
		return encoded, err
	}
	first, err := Decode[object](encoded)
	if err != nil {
		return nil, err
	}
	rest, err := Decode[object](original)
	if err != nil {
		return nil, err
	}
	for _, f := range first {
		rest = rest.without(f.name)
	}
	return json.Marshal(append(first, rest...))
}

// Omit returns a JSON object without the named fields. The other fields keep their order.
func Omit(original json.RawMessage, names ...string) (json.RawMessage, error) {
	o, err := Decode[object](original)
	if err != nil {
		return nil, err
	}
	return json.Marshal(o.without(names...))
}

// object is a JSON object that keeps the order of its fields, which -o json shows.
type object []field

type field struct {
	name  string
	value json.RawMessage
}

func (o object) without(names ...string) object {
	return slices.DeleteFunc(o, func(f field) bool { return slices.Contains(names, f.name) })
}

func (o *object) UnmarshalJSON(data []byte) error {
	d := json.NewDecoder(bytes.NewReader(data))
	if start, err := d.Token(); err != nil || start != json.Delim('{') {
		return fmt.Errorf("%.20q is not an object", data)
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return err
		}
		f := field{name: fmt.Sprint(name)}
		if err := d.Decode(&f.value); err != nil {
			return err
		}
		*o = append(*o, f)
	}
	return nil
}

func (o object) MarshalJSON() ([]byte, error) {
	fields := make([][]byte, len(o))
	for i, f := range o {
		name, err := json.Marshal(f.name)
		if err != nil {
			return nil, err
		}
		fields[i] = fmt.Appendf(nil, "%s:%s", name, f.value)
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(fields, []byte(","))), nil
}
