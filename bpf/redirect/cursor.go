package redirect

import (
	"errors"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/internal/numbering"
)

const (
	cursorName = "redirect-cursor"
	// cursorStep is how many numbers are assigned between two writes. The file is one to two steps ahead, which also
	// covers the numbers that an agent of v0.7.0 assigns after a rollback.
	cursorStep = 1 << 16
)

// cursorFile stores a number above all that have been assigned. Sidecars keep their numbers when the maps are removed, and
// new maps continue from the file. It is not safe for concurrent use.
type cursorFile struct {
	dir    string // empty if there is no file
	log    *slog.Logger
	stored uint32
}

// start returns the first number for new maps. Without a file, it is random, which makes an overlap unlikely.
func (f *cursorFile) start() uint32 {
	if f.dir != "" {
		text, _ := os.ReadFile(filepath.Join(f.dir, cursorName))
		if number, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32); err == nil && number >= numbering.First {
			return uint32(number)
		}
	}
	return numbering.First + rand.Uint32N(numbering.Last-numbering.First+1)
}

// advance keeps the file ahead of the next number. A failure is only logged, because it must not stop redirection.
func (f *cursorFile) advance(next uint32) {
	ahead := (next/cursorStep + 2) * cursorStep
	if ahead > numbering.Last {
		ahead -= numbering.Last - numbering.First + 1
	}
	if f.dir == "" || ahead == f.stored {
		return
	}
	f.stored = ahead
	path := filepath.Join(f.dir, cursorName)
	err := os.WriteFile(path+".tmp", []byte(strconv.FormatUint(uint64(ahead), 10)+"\n"), 0o600)
	if err == nil {
		err = os.Rename(path+".tmp", path)
	}
	if err != nil {
		// The caller holds a lock, and writing a log line can block.
		go f.log.Warn("failed to store the redirection cursor; restart this node's sidecars before a reinstallation", "error", err)
	}
}

// RemoveCursor removes the file in [Options.CursorDir], and returns the removed paths. It keeps the file while a sidecar
// with the UID runs, because one that uses xDS over TLS does not mount the directory.
func RemoveCursor(dir string, sidecarUID uint32) (removed []string, err error) {
	if len(findSidecarCgroups(map[uint32]bool{sidecarUID: true})) > 0 {
		return nil, nil
	}
	for _, name := range []string{cursorName + ".tmp", cursorName} {
		path := filepath.Join(dir, name)
		if err := os.Remove(path); err == nil {
			removed = append(removed, path)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return removed, err
		}
	}
	return removed, nil
}
