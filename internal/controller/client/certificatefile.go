package client

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

// KeepIn loads the stored certificate from the state directory, and persists each new certificate and key there. An
// agent can then restart while the controller is down. Call KeepIn before [Certificate.Run].
func (c *Certificate) KeepIn(dir string) {
	c.file = statedir.New(dir, statedir.ClientCertificate, decodeCertificate, c.log)
	stored, err := c.file.Load()
	if stored != nil && time.Now().After(stored.Leaf.NotAfter) {
		err = fmt.Errorf("certificate expired at %s", stored.Leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	if err != nil {
		c.log.Warn("cannot use the stored certificate; will request a new one from the controller",
			"file", filepath.Join(dir, string(statedir.ClientCertificate)), "error", err)
		return
	}
	c.current.Store(stored)
}

// store writes the certificate to disk. A failure matters only after the agent restarts.
func (c *Certificate) store(certificate *keyPair) {
	data, err := encodeCertificate(certificate)
	if err == nil {
		err = c.file.Write(data)
	}
	if err != nil {
		c.log.Warn("failed to store the certificate; the agent will need the controller after a restart", "error", err)
	}
}
