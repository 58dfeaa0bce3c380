//go:build !linux

package agent

import (
	"context"
	"errors"
)

// On other systems, this package provides only the configuration and the admin API's responses, for the kubectl plugin.
var errNotLinux = errors.New("the agent runs only on Linux")

// Run returns an error, because the agent runs only on Linux.
func Run(context.Context, Config) error { return errNotLinux }

// Uninstall returns an error, because the agent runs only on Linux.
func Uninstall(c Config, pins string, force bool) (removed []string, err error) {
	return nil, errNotLinux
}

// UninstallHost returns an error, because the agent runs only on Linux.
func UninstallHost(c Config, pins string, force bool, proc string, sidecarUID uint32) (removed []string, mounted int, err error) {
	return nil, 0, errNotLinux
}
