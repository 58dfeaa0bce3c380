// Package socket opens the Unix sockets through which pods and operators reach the agent. Exactly one running agent
// serves a path, even while one agent replaces another.
//
//	lock ─▶ check that the path is not in use ─▶ bind to a temporary path ─▶ chmod ─▶ rename
//
// Agents that share a lock file exclude each other with flock. Agents with different lock files detect each other by
// dialing the path. The atomic rename ensures that a socket always exists at the path, and replaces the socket of a
// killed agent. The lock file must be in a directory that no pod mounts, because a pod with write access could take the
// lock.
package socket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/flock"
)

// MaxPath is the maximum length of a Unix socket path in bytes. sun_path holds 108 bytes, including the terminating NUL
// (unix(7)).
const MaxPath = 107

// Options configures a socket.
type Options struct {
	// Path is where clients connect.
	Path string
	// Lock is the file on which the agent that serves Path holds a flock. The file is not removed on exit. Leave it
	// empty if another lock already covers this socket.
	Lock string
	// Mode is the socket's file mode. Zero means 0666, so anyone with access to the directory can connect.
	Mode fs.FileMode
	// Replace allows replacing a socket that still has a listener: an agent that has released its lock, or the caller
	// itself.
	Replace bool
	// Own declares that all clients connect with [Dial]. Path may then exceed [MaxPath], provided that its last element
	// does not.
	Own bool
}

// InUseError indicates that another agent serves the socket.
type InUseError struct {
	Path string
	PID  int // 0 if the agent is in another PID namespace
}

func (e *InUseError) Error() string { return e.Holder() + "; stop it first" }

// Holder describes the agent that serves the socket. Unlike Error, it does not suggest a fix.
func (e *InUseError) Holder() string {
	pid := "pid unknown"
	if e.PID != 0 {
		pid = "pid " + strconv.Itoa(e.PID)
	}
	return fmt.Sprintf("%s is served by another agent (%s)", e.Path, pid)
}

// Socket is a listening socket. It is safe for concurrent use.
type Socket struct {
	// UnixListener is replaced by [Socket.Restore]. Neither the field nor its promoted methods may be used during that
	// call.
	*net.UnixListener

	// Set at creation, read-only.
	path     string
	lockPath string // empty if there is no lock
	mode     fs.FileMode

	// mu guards the fields below, and changes of UnixListener.
	mu       sync.Mutex
	dev, ino uint64   // identify the socket file
	lock     *os.File // nil if there is no lock or it was released
	unlocked bool     // another agent may be listening on the path
	closed   bool
}

// Listen opens the socket, creating missing directories with mode 0755. It returns an [*InUseError] if another agent
// serves the path. Unless [Options.Replace] is set, it only replaces a socket that has no listener, and it never
// replaces other kinds of files.
func Listen(o Options) (_ *Socket, err error) {
	if n := len(o.Path); n > MaxPath && !o.Own {
		return nil, fmt.Errorf("socket path %q is too long: %d bytes, maximum is %d; choose a shorter path", o.Path, n, MaxPath)
	}
	if o.Path == "" {
		return nil, errors.New("the socket path is empty")
	}
	if o.Mode == 0 {
		o.Mode = 0o666
	}
	if err := makeSocketDir(o.Path); err != nil {
		return nil, err
	}
	s := &Socket{path: o.Path, lockPath: o.Lock, mode: o.Mode}
	if o.Lock != "" {
		if s.lock, err = lock(o.Lock, o.Path); err != nil {
			return nil, err
		}
	}
	defer func() {
		if err != nil && s.lock != nil {
			_ = s.lock.Close()
		}
	}()
	if err := s.bindLocked(o.Replace); err != nil {
		return nil, err
	}
	return s, nil
}

// bindLocked creates the socket file and its listener. It changes nothing if it fails.
func (s *Socket) bindLocked(replace bool) error {
	if err := checkFree(s.path, replace); err != nil {
		return err
	}
	l, err := bind(s.path, s.mode)
	if err != nil {
		return err
	}
	dev, ino, err := inode(s.path)
	if err != nil {
		_ = l.Close()
		return err
	}
	s.UnixListener, s.dev, s.ino = l, dev, ino
	return nil
}

// Path returns the path of the socket.
func (s *Socket) Path() string { return s.path }

// IsAtPath reports whether the path still leads to this socket. It returns false after the socket is closed, removed or
// replaced by another agent.
func (s *Socket) IsAtPath() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.closed && s.isAtPathLocked()
}

func (s *Socket) isAtPathLocked() bool {
	dev, ino, err := inode(s.path)
	return err == nil && dev == s.dev && ino == s.ino
}

// IsUnlocked reports whether Unlock was called, and Relock has not succeeded since.
func (s *Socket) IsUnlocked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unlocked
}

// Unlock releases the lock so that another agent can replace the socket. This socket keeps listening, but Close no
// longer removes the path, which may now belong to the other agent. Unlock is idempotent.
func (s *Socket) Unlock() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unlocked = true
	return s.unlockLocked()
}

func (s *Socket) unlockLocked() error {
	if s.lock == nil {
		return nil
	}
	err := s.lock.Close()
	s.lock = nil
	return err
}

// Relock reacquires the lock after Unlock. It returns an [*InUseError] if another agent holds the lock or has replaced
// the socket.
func (s *Socket) Relock() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.unlocked || s.closed {
		return nil
	}
	if s.lockPath != "" {
		f, err := lock(s.lockPath, s.path)
		if err != nil {
			return err
		}
		s.lock = f
	}
	if !s.isAtPathLocked() {
		_ = s.unlockLocked()
		return &InUseError{Path: s.path}
	}
	s.unlocked = false
	return nil
}

// HasPending reports whether a connection is waiting to be accepted. No new connections arrive after another agent has
// replaced the socket, so once HasPending returns false, Close drops none.
func (s *Socket) HasPending() bool {
	raw, err := s.listener().SyscallConn()
	if err != nil {
		return false
	}
	pending := false
	return raw.Control(func(fd uintptr) { pending = isReadable(fd) }) == nil && pending
}

// Close stops listening, removes the path if it still leads to this socket, and releases the lock. It is idempotent.
func (s *Socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	if !s.unlocked && s.isAtPathLocked() {
		_ = os.Remove(s.path)
	}
	return errors.Join(s.UnixListener.Close(), s.unlockLocked())
}

// Lock acquires a socket's lock without serving the socket. Closing the result releases the lock. It returns an
// [*InUseError] if an agent holds the lock.
func Lock(file, path string) (io.Closer, error) { return lock(file, path) }

// CheckFree is a dry run of [Remove] without force. It returns nil if the socket is removable or does not exist.
func CheckFree(path string) error { return checkFree(path, false) }

// Remove removes an unused socket and any temporary socket left by a killed agent, and returns the removed paths. If an
// agent serves the socket, Remove returns an [*InUseError] unless force is set. A file that is not a socket is never
// removed and causes an error.
func Remove(path string, force bool) (removed []string, err error) {
	for _, p := range []string{path, tempPath(path)} {
		if _, err := os.Lstat(p); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := checkFree(p, force); err != nil {
			return removed, err
		}
		if err := os.Remove(p); err != nil {
			return removed, fmt.Errorf("failed to remove socket: %w", err)
		}
		removed = append(removed, p)
	}
	return removed, nil
}

// tempPath returns the path to which a socket is bound before it is renamed.
func tempPath(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
}

// lock acquires a flock on the file and writes this process's PID to it.
func lock(file, path string) (*os.File, error) {
	if err := makeDir(filepath.Dir(file)); err != nil {
		return nil, fmt.Errorf("failed to create the directory for lock file %s: %w", file, err)
	}
	// Retry if the file is removed between open and flock, because the lock would then exclude nobody.
	for range 100 {
		f, err := os.OpenFile(file, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			return nil, fmt.Errorf("failed to open the lock file for socket %s: %w", path, err)
		}
		if err := flock.Try(f); err != nil {
			pid := readPID(f)
			_ = f.Close()
			if errors.Is(err, flock.ErrLocked) {
				return nil, &InUseError{Path: path, PID: pid}
			}
			return nil, fmt.Errorf("failed to lock %s: %w", file, err)
		}
		if !isFileAt(f, file) {
			_ = f.Close()
			continue
		}
		// The PID is only informational. Locking still works if it cannot be written, for example on a full file
		// system.
		if err := f.Truncate(0); err == nil {
			_, _ = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		}
		return f, nil
	}
	return nil, fmt.Errorf("failed to lock %s: the file keeps being deleted; check what is cleaning its directory", file)
}

// isFileAt reports whether the path leads to an open file.
func isFileAt(f *os.File, path string) bool {
	open, err1 := f.Stat()
	present, err2 := os.Stat(path)
	return err1 == nil && err2 == nil && os.SameFile(open, present)
}

func readPID(f *os.File) int {
	var b [32]byte
	n, _ := f.ReadAt(b[:], 0)
	pid, err := strconv.Atoi(string(bytes.TrimSpace(b[:n])))
	if err != nil || pid < 0 {
		return 0
	}
	return pid
}

// checkFree returns an error unless a socket can be created at the path. The path must not exist, or must be a socket
// that has no listener or that replace allows replacing.
func checkFree(path string, replace bool) error {
	fi, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to stat socket: %w", err)
	}
	if fi.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("socket path %s is %s; remove it or choose another path", path, describeMode(fi.Mode()))
	}
	if replace {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	c, err := Dial(ctx, path)
	switch {
	case err == nil:
		defer func() { _ = c.Close() }()
		return &InUseError{Path: path, PID: peerPID(c)}
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, syscall.EAGAIN), errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return &InUseError{Path: path} // a listener exists, but its backlog is full
	}
	return fmt.Errorf("failed to check whether socket %s is in use: %w", path, err)
}

// bind listens on the temporary path and renames the socket into place.
func bind(path string, mode fs.FileMode) (_ *net.UnixListener, err error) {
	temp := tempPath(path)
	if fi, err := os.Lstat(temp); err == nil {
		if fi.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("temporary socket path %s is %s; remove it", temp, describeMode(fi.Mode()))
		}
		if err := os.Remove(temp); err != nil {
			return nil, fmt.Errorf("failed to remove stale socket: %w", err)
		}
	}
	address, release, err := shortAddress(temp)
	if err != nil {
		return nil, err
	}
	defer release()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: address, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("failed to listen on socket %s: %w", path, err)
	}
	l.SetUnlinkOnClose(false)
	if err = os.Chmod(temp, mode); err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		_ = l.Close()
		_ = os.Remove(temp)
		return nil, fmt.Errorf("failed to create socket %s: %w", path, err)
	}
	return l, nil
}

// Dial connects to the socket at path. The path may exceed [MaxPath], provided that its last element does not. Errors
// from net.Dialer are returned unchanged.
func Dial(ctx context.Context, path string) (*net.UnixConn, error) {
	address, release, err := shortAddress(path)
	if err != nil {
		return nil, err
	}
	defer release()
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", address)
	if err != nil {
		return nil, err
	}
	return c.(*net.UnixConn), nil
}

// shortAddress returns an address for path that fits in sun_path. A long path is addressed through a file descriptor of
// its directory, which release closes.
func shortAddress(path string) (address string, release func(), err error) {
	if len(path) <= MaxPath {
		return path, func() {}, nil
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return "", nil, fmt.Errorf("failed to open socket directory: %w", err)
	}
	address = fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path))
	if len(address) > MaxPath {
		_ = dir.Close()
		return "", nil, fmt.Errorf("socket name %q is too long by %d bytes; choose a shorter name", filepath.Base(path), len(address)-MaxPath)
	}
	return address, func() { _ = dir.Close() }, nil
}

func makeSocketDir(path string) error {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return fmt.Errorf("failed to create the directory for socket %s: %w", path, err)
	}
	return nil
}

// makeDir creates dir and its parents with mode 0755 regardless of the umask, because pods may run as any user.
func makeDir(dir string) error {
	fi, err := os.Stat(dir)
	if err == nil && !fi.IsDir() {
		return fmt.Errorf("%s is %s, not a directory", dir, describeMode(fi.Mode()))
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return err
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := makeDir(parent); err != nil {
			return err
		}
	}
	switch err := os.Mkdir(dir, 0o755); {
	case errors.Is(err, fs.ErrExist):
		return nil // created concurrently by another process
	case err != nil:
		return err
	}
	return os.Chmod(dir, 0o755)
}

func describeMode(m fs.FileMode) string {
	switch m.Type() {
	case 0:
		return "a file"
	case fs.ModeDir:
		return "a directory"
	case fs.ModeSymlink:
		return "a symbolic link"
	case fs.ModeSocket:
		return "a socket"
	}
	return "a special file"
}
