package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
)

// File is one state file, whose content decodes to a T. It is not safe for concurrent use, but several Files and
// processes can use the same path. The methods block on the disk.
//
// A nil File stores nothing: it is always empty, and writes succeed.
type File[T any] struct {
	dir    string
	name   Name
	decode func([]byte) (T, error)
	log    *slog.Logger

	missed  bool   // the last Load failed and left the file in place
	written uint64 // hash of the data of the last Write
}

var hashSeed = maphash.MakeSeed()

// New returns a file in dir, or nil if dir is empty. It does not access the disk.
//
// An error from decode means that the file is damaged, unless it is a [*VersionError]. The log gets a warning for
// each file that a write sets aside.
func New[T any](dir string, name Name, decode func([]byte) (T, error), log *slog.Logger) *File[T] {
	if dir == "" {
		return nil
	}
	return &File[T]{dir: dir, name: name, decode: decode, log: log}
}

func (f *File[T]) path() string { return filepath.Join(f.dir, string(f.name)) }

// Load returns the content, or the zero T if there is no file or an error. It sets an unreadable file aside, and
// returns an error that names the copy.
func (f *File[T]) Load() (value T, err error) {
	if f == nil {
		return value, nil
	}
	if value, err = read(f.path(), f.decode); err != nil {
		err = f.locked(func() (err error) {
			// Another agent may have replaced the file before the lock was free.
			if value, err = read(f.path(), f.decode); err != nil {
				return setAside(f.path(), err)
			}
			return nil
		})
	}
	_, isAside := errors.AsType[*asideError](err)
	f.missed = err != nil && !isAside
	return value, err
}

// LogIfSetAside logs err and returns nil if err reports that the file was set aside. It returns other errors unchanged.
func (f *File[T]) LogIfSetAside(err error) error {
	e, ok := errors.AsType[*asideError](err)
	if !ok {
		return err
	}
	f.log.Warn(files[f.name].title+" cannot be used and is set aside", "file", e.aside, "reason", e.reason.Error())
	return nil
}

// Update replaces the file with what encode writes. It passes the current content to encode, or the zero T if there
// is no readable file. No other writer comes in between, so encode can merge.
func (f *File[T]) Update(encode func(w io.Writer, current T) error) error {
	if f == nil {
		return nil
	}
	return f.change(f.decode, func(current T) error {
		return f.replace(func(w io.Writer) error { return encode(w, current) })
	})
}

// Write replaces the file with data.
func (f *File[T]) Write(data []byte) error {
	if f == nil {
		return nil
	}
	return f.change(f.checkDisposable, func(T) error {
		f.written = maphash.Bytes(hashSeed, data)
		return f.replace(func(w io.Writer) error {
			_, err := w.Write(data)
			return err
		})
	})
}

// Delete removes the file. An unreadable file is set aside instead.
func (f *File[T]) Delete() error {
	if f == nil || !exists(f.path()) {
		return nil
	}
	return f.change(f.checkDisposable, func(T) error {
		if err := os.Remove(f.path()); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}

// TryOwn takes the lock of the one agent that maintains the file, and returns the function that releases it. The
// error is [ErrLocked] if another agent holds the lock. The function is never nil.
func (f *File[T]) TryOwn() (release func(), err error) {
	if f == nil {
		return func() {}, nil
	}
	lock, err := acquire(f.dir, files[f.name].ownerLock, 0)
	if err != nil {
		return func() {}, err
	}
	return func() { _ = lock.Close() }, nil
}

// checkDisposable is the decoder for changes that discard the current content.
func (f *File[T]) checkDisposable(data []byte) (value T, err error) {
	if maphash.Bytes(hashSeed, data) == f.written {
		return value, nil
	}
	if value, err = f.decode(data); err == nil && f.missed {
		err = errors.New("the file was unreadable when the agent loaded it")
	}
	return value, err
}

// change calls apply with the write lock held, after it has set aside a file that decode does not accept.
func (f *File[T]) change(decode func([]byte) (T, error), apply func(current T) error) error {
	defer removeLeftovers(f.dir)
	return f.locked(func() error {
		current, err := read(f.path(), decode)
		if err != nil {
			if err := f.LogIfSetAside(setAside(f.path(), err)); err != nil {
				return err
			}
		}
		f.missed = false
		return apply(current)
	})
}

func (f *File[T]) locked(do func() error) error {
	lock, err := acquire(f.dir, files[f.name].writeLock, lockTimeout)
	if err != nil {
		return err
	}
	defer lock.Close()
	return do()
}

// replace writes a temporary file and renames it. The write lock must be held.
func (f *File[T]) replace(write func(io.Writer) error) error {
	temporary := filepath.Join(f.dir, f.name.temporary())
	_ = os.Remove(temporary) // a leftover must not pass on its permissions
	file, err := os.OpenFile(temporary, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err = write(file); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(temporary, f.path())
	}
	if err != nil {
		_ = os.Remove(temporary)
		return err
	}
	// The rename is durable only after the directory is synced.
	dir, err := os.Open(f.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// read decodes a file. It returns the zero T if there is no file or an error.
func read[T any](path string, decode func([]byte) (T, error)) (zero T, err error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block
	if errors.Is(err, fs.ErrNotExist) {
		return zero, nil
	} else if err != nil {
		return zero, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return zero, err
	}
	if !info.Mode().IsRegular() || info.Size() > MaxSize {
		return zero, fmt.Errorf("not a regular file of at most %d bytes", MaxSize)
	}
	data := make([]byte, info.Size())
	if _, err := io.ReadFull(file, data); err != nil {
		return zero, err
	}
	value, err := decode(data)
	if err != nil {
		return zero, err
	}
	return value, nil
}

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
