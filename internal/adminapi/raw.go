package adminapi

import "encoding/json"

// Raw is a decoded value together with its original JSON, which may have fields of a newer agent. It is encoded as the
// original JSON: use [Override] to apply changes.
type Raw[T any] struct {
	Value T
	JSON  json.RawMessage
}

// UnmarshalJSON implements [json.Unmarshaler].
func (r *Raw[T]) UnmarshalJSON(data []byte) error {
	r.JSON = append(json.RawMessage(nil), data...)
	return json.Unmarshal(data, &r.Value)
}

// MarshalJSON implements [json.Marshaler].
func (r Raw[T]) MarshalJSON() ([]byte, error) { return r.JSON.MarshalJSON() }
