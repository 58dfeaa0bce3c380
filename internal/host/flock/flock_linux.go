package flock

import (
	"os"
	"syscall"
)

// Try locks a file exclusively, without waiting. Closing the file releases the lock.
func Try(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }
