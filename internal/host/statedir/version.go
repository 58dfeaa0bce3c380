package statedir

import (
	"encoding/json"
	"fmt"
)

// VersionError is a decoder's error for a file of another format version.
type VersionError struct{ Found, Supported int }

func (e *VersionError) Error() string {
	return fmt.Sprintf("unsupported format version %d (this release reads version %d)", e.Found, e.Supported)
}

// DecodeJSON decodes a JSON file whose "version" key must have the given value. A file without that key has version 0.
func DecodeJSON[T any](data []byte, version int) (value T, err error) {
	var header struct {
		Version int `json:"version"`
	}
	// The version comes first, because another version may have other types.
	if json.Unmarshal(data, &header) == nil && header.Version != version {
		return value, &VersionError{Found: header.Version, Supported: version}
	}
	err = json.Unmarshal(data, &value)
	return value, err
}
