package adminapi

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
)

// Override returns a JSON object with the fields of a struct or map, followed by the other fields of the original in
// their order. The original may be nil.
func Override(original json.RawMessage, fields any) (json.RawMessage, error) {
	encoded, err := json.Marshal(fields)
	if err != nil || original == nil {
		return encoded, err
	}
	return merge(nil, encoded, original)
}

// Omit returns a JSON object without the named fields. The other fields keep their order.
func Omit(original json.RawMessage, names ...string) (json.RawMessage, error) {
	return merge(names, original)
}

// merge returns the fields of several objects in their order, which -o json shows. It skips the omitted fields, and
// fields that an earlier object has.
func merge(omitted []string, objects ...json.RawMessage) (json.RawMessage, error) {
	var out bytes.Buffer
	encoder := jsontext.NewEncoder(&out, json.DefaultOptionsV1())
	if err := encoder.WriteToken(jsontext.BeginObject); err != nil {
		return nil, err
	}
	for _, object := range objects {
		copied, err := copyFields(encoder, object, omitted)
		if err != nil {
			return nil, fmt.Errorf("failed to decode the agent's response (version mismatch?): %w", err)
		}
		omitted = slices.Concat(omitted, copied)
	}
	if err := encoder.WriteToken(jsontext.EndObject); err != nil {
		return nil, err
	}
	return bytes.TrimSpace(out.Bytes()), nil
}

// copyFields writes the fields of an object that are not omitted, and returns their names.
func copyFields(encoder *jsontext.Encoder, object json.RawMessage, omitted []string) ([]string, error) {
	decoder := jsontext.NewDecoder(bytes.NewReader(object), json.DefaultOptionsV1())
	start, err := decoder.ReadToken()
	if err != nil || start.Kind() != '{' {
		return nil, fmt.Errorf("%.20q is not an object", []byte(object))
	}
	var copied []string
	for {
		token, err := decoder.ReadToken()
		if err != nil {
			return nil, err
		}
		if token.Kind() == '}' {
			break
		}
		name := token.String()
		value, err := decoder.ReadValue()
		if err != nil {
			return nil, err
		}
		if slices.Contains(omitted, name) {
			continue
		}
		if err := errors.Join(encoder.WriteToken(jsontext.String(name)), encoder.WriteValue(value)); err != nil {
			return nil, err
		}
		copied = append(copied, name)
	}
	if _, err := decoder.ReadToken(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected content after the object")
	}
	return copied, nil
}
