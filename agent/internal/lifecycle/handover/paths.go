package handover

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
)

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
