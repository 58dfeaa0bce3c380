package handover

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

// restoreInterval is how often an agent checks that its sockets still exist.
const restoreInterval = time.Second

// Restore recreates a socket whenever it is deleted, until ctx is done. It is for a socket that is never handed over.
func Restore(ctx context.Context, l *socket.Socket, log *slog.Logger) {
	tick := time.NewTicker(restoreInterval)
	defer tick.Stop()
	for hasFailed := false; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		err := restore(l, log)
		if err != nil && !hasFailed {
			log.Error("failed to recreate a deleted socket", "error", err)
		}
		hasFailed = err != nil
	}
}

func restore(l *socket.Socket, log *slog.Logger) error {
	recreated, err := l.Restore()
	if recreated {
		log.Warn("recreated a deleted socket", "socket", l.Path())
	}
	return err
}

// restoreSockets recreates the deleted sockets of s, which this agent must hold, and records the result.
func (h *Handover) restoreSockets(s *sockets) {
	// Whoever serves the ADS socket also serves the unknown and request sockets.
	failures := []error{restore(s.ads, h.o.Logger)}
	if !isInUse(failures[0]) {
		failures = append(failures, restore(s.unknown, h.o.Logger), restore(s.request, h.o.Logger))
	}
	failures = append(failures, restore(s.admin, h.o.Logger))

	state := health.OK
	for _, err := range failures {
		if inUse, ok := errors.AsType[*socket.InUseError](err); ok {
			state = health.Off(health.OtherAgent, inUse.Holder())
		} else if err != nil {
			state = health.Off(health.Error, "cannot recreate a deleted socket: "+err.Error())
			break
		}
	}
	if previous := h.restored.Swap(&state); state.IsOff() && (previous == nil || *previous != state) {
		h.o.Logger.Error("new clients may not reach this agent", "reason", state.Message)
	}
}

func isInUse(err error) bool {
	_, ok := errors.AsType[*socket.InUseError](err)
	return ok
}

// State returns the health of the sockets component: whether clients can reach the sockets that this agent holds. The
// reason is [health.Error] only if a socket cannot be recreated. That happens when the host's directory was deleted,
// and only a new container mounts the new one.
func (h *Handover) State() health.State {
	if !h.holding.IsSet() {
		return health.On(health.OtherAgent, "held by another agent") // the takeover component names it
	}
	if state := h.restored.Load(); state != nil && state.IsOff() {
		return *state
	}
	s := h.current.Load()
	for _, l := range []*socket.Socket{s.ads, s.unknown} {
		if !l.IsAtPath() {
			return health.Off(health.Starting, l.Path()+" was removed or replaced; trying to recreate it")
		}
	}
	return health.OK
}
