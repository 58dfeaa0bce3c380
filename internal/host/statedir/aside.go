package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"
)

// maxCopies bounds the set-aside copies of one file that have the same suffix.
const maxCopies = 3

// asideError reports a file that was set aside.
type asideError struct {
	path, aside string
	reason      error
}

func (e *asideError) Error() string {
	return fmt.Sprintf("cannot read %s: %v; it is now %s", e.path, e.reason, e.aside)
}

func (n Name) isAside(entry string) bool {
	return strings.HasPrefix(entry, string(n)+".corrupt") || strings.HasPrefix(entry, string(n)+".version-")
}

// setAside renames a file that could not be read to NAME.corrupt or NAME.version-N. Further copies end in .2 and .3.
// Once these exist, the newest copy takes the last name, so the earliest copies and the latest one are kept.
//
// The result is an [*asideError] if the file was renamed. The write lock must be held.
func setAside(path string, reason error) error {
	if errors.Is(reason, syscall.EMFILE) || errors.Is(reason, syscall.ENFILE) || errors.Is(reason, syscall.ENOMEM) {
		return reason // not a fault of the file
	}
	first := path + ".corrupt"
	if version, ok := errors.AsType[*VersionError](reason); ok {
		first = fmt.Sprintf("%s.version-%d", path, version.Found)
	}
	aside := first
	for n := 2; n <= maxCopies && exists(aside); n++ {
		aside = fmt.Sprintf("%s.%d", first, n)
	}
	if err := os.Rename(path, aside); err != nil {
		return fmt.Errorf("cannot read %s: %w; cannot set it aside: %w", path, reason, err)
	}
	now := time.Now() // the copy's age counts from now, not from the last write
	_ = os.Chtimes(aside, now, now)
	return &asideError{path: path, aside: aside, reason: reason}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
