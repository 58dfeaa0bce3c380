// Package flock locks files with flock(2). On systems other than Linux, where no agent runs, locking fails.
package flock

import "syscall"

// ErrLocked means that the file is already locked.
var ErrLocked error = syscall.EWOULDBLOCK
