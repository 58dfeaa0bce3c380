package handover

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// sockets is one set of bound sockets and their servers. An agent binds a new set if its successor exits.
type sockets struct {
	// Set by open, read-only.
	ads, unknown, request *socket.Socket

	// admin is nil once a later set of this agent has taken over the admin socket and its server.
	admin *socket.Socket

	// Set by Handover.serve, then read-only.
	adsServer     *grpc.Server
	unknownServer *unknown.Server
	adminServer   *http.Server
}

// open binds all paths, or returns a [*socket.InUseError]. Set replace if the holder has released the paths. earlier is
// this agent's previous set, or nil; any of its sockets that are still at their paths are replaced.
func open(p Paths, replace bool, earlier *sockets) (_ *sockets, err error) {
	s := &sockets{}
	if earlier == nil {
		earlier = &sockets{}
	}
	listen := func(o socket.Options, old *socket.Socket) (l *socket.Socket) {
		if err == nil {
			o.Replace = replace || o.Replace || old != nil && old.IsAtPath()
			l, err = socket.Listen(o)
		}
		return l
	}
	// The ADS socket's lock also guards the unknown and request sockets.
	s.ads = listen(socket.Options{Path: p.ADS, Lock: p.Lock(p.ADS)}, earlier.ads)
	s.unknown = listen(socket.Options{Path: p.Unknown}, earlier.unknown)
	s.request = listen(socket.Options{Path: p.Request(), Mode: 0o600, Own: true, Replace: true}, nil)
	keepAdmin := earlier.admin != nil && !earlier.admin.IsUnlocked()
	if !keepAdmin {
		s.admin = listen(socket.Options{Path: p.Admin, Lock: p.Lock(p.Admin), Mode: 0o600}, earlier.admin)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	if keepAdmin {
		s.admin, s.adminServer, earlier.admin = earlier.admin, earlier.adminServer, nil
	}
	return s, nil
}

// unlock lets a successor bind the paths. The sockets keep serving.
func (s *sockets) unlock(admin bool) error {
	err := errors.Join(s.ads.Unlock(), s.unknown.Unlock(), s.request.Unlock())
	if admin {
		err = errors.Join(err, s.admin.Unlock())
	}
	return err
}

// relock undoes unlock, if no other agent has bound a path since.
func (s *sockets) relock() error {
	for _, l := range []*socket.Socket{s.ads, s.unknown, s.admin, s.request} {
		if l == nil {
			continue
		}
		if err := l.Relock(); err != nil {
			return errors.Join(err, s.unlock(s.admin != nil && s.admin.IsUnlocked()))
		}
	}
	return nil
}

// areAtPaths reports whether every socket that was unlocked is still at its path.
func (s *sockets) areAtPaths() bool {
	return s.ads.IsAtPath() && s.unknown.IsAtPath() && (s.admin == nil || !s.admin.IsUnlocked() || s.admin.IsAtPath())
}

// acceptPending waits until the servers have accepted every connection made before another agent bound the paths, or
// until ctx is done.
func (s *sockets) acceptPending(ctx context.Context) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for s.ads.HasPending() || s.unknown.HasPending() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// stop stops the servers immediately and closes the sockets.
func (s *sockets) stop() {
	s.adsServer.Stop()
	s.unknownServer.Stop()
	if s.adminServer != nil {
		_ = s.adminServer.Close()
	}
	s.close()
}

// close removes every socket that is still at its path.
func (s *sockets) close() {
	for _, l := range []*socket.Socket{s.request, s.admin, s.unknown, s.ads} {
		if l != nil {
			_ = l.Close()
		}
	}
}

// Paths lists the sockets that only one agent on a node holds at a time.
type Paths struct {
	ADS string
	// Unknown receives calls that have no cluster. It is in the same directory as ADS.
	Unknown string
	Admin   string
}

// Lock returns the path of a socket's lock file. The file is next to the admin socket, where no pod can lock it.
func (p Paths) Lock(path string) string {
	return filepath.Join(filepath.Dir(p.Admin), fmt.Sprintf("%s.%s.lock", filepath.Base(path), shortHash(path)))
}

// Request returns the path of the socket on which a successor requests a handover.
func (p Paths) Request() string {
	return filepath.Join(filepath.Dir(p.Admin), "release."+shortHash(p.ADS))
}

// shortHash returns a fixed-length hash of a path for use in file names.
func shortHash(path string) string {
	sum := sha256.Sum256([]byte(filepath.Clean(path)))
	return fmt.Sprintf("%x", sum[:4])
}
