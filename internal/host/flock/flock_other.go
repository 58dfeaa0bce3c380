//go:build !linux

package flock

import (
	"errors"
	"os"
)

// Try returns [errors.ErrUnsupported].
func Try(*os.File) error { return errors.ErrUnsupported }
