// Package process manages the agent's own process: log output and memory.
package process

import (
	"bytes"
	"io"
	"log/slog"
	"sync/atomic"
	"time"
)

const (
	// logQueueSize is the maximum number of queued log lines.
	logQueueSize = 1024
	// logFlushTimeout limits how long shutdown waits for queued lines.
	logFlushTimeout = time.Second
)

// LogWriter writes log lines asynchronously, so that a slow log reader never blocks the agent. It drops lines when its
// queue is full.
type LogWriter struct {
	lines   chan []byte // a nil line marks the end
	done    chan struct{}
	dropped atomic.Int64
}

// NewLogWriter returns a LogWriter that writes to to. It reports dropped lines through log, which must write to to
// directly.
func NewLogWriter(to io.Writer, log *slog.Logger) *LogWriter {
	w := &LogWriter{lines: make(chan []byte, logQueueSize), done: make(chan struct{})}
	go func() {
		defer close(w.done)
		for line := range w.lines {
			if line == nil {
				return
			}
			_, _ = to.Write(line)
			if n := w.dropped.Swap(0); n > 0 {
				log.Warn("dropped log lines because the output was blocked", "lines", n)
			}
		}
	}()
	return w
}

// Write never blocks. It implements [io.Writer].
func (w *LogWriter) Write(line []byte) (int, error) {
	select {
	case w.lines <- bytes.Clone(line):
	default:
		w.dropped.Add(1)
	}
	return len(line), nil
}

// Close waits up to one second for queued lines to be written. Later lines are dropped.
func (w *LogWriter) Close() {
	timeout := time.After(logFlushTimeout)
	select {
	case w.lines <- nil:
	case <-timeout:
		return
	}
	select {
	case <-w.done:
	case <-timeout:
	}
}
