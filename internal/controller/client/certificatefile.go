package client

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"time"

	"github.com/fingerpost/fingerpost/internal/statedir"
)

// KeepIn stores each new certificate with its key in the state directory, and takes the one that is there. So an agent
// that restarts while the controller is away still has its certificate. It is called before [Certificate.Run].
func (c *Certificate) KeepIn(dir string) {
	c.file = statedir.New(dir, statedir.ClientCertificate, decodeCertificate, c.log)
	stored, err := c.file.Load()
	if stored != nil && time.Now().After(stored.Leaf.NotAfter) {
		err = fmt.Errorf("it has expired at %s", stored.Leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	if err != nil {
		c.log.Warn("the stored certificate cannot be used; the controller signs a new one",
			"file", filepath.Join(dir, string(statedir.ClientCertificate)), "error", err)
		return
	}
	c.current.Store(stored)
}

// store writes the certificate. Without the file the agent works until it restarts.
func (c *Certificate) store(certificate *tls.Certificate) {
	data, err := encodeCertificate(certificate)
	if err == nil {
		err = c.file.Write(data)
	}
	if err != nil {
		c.log.Warn("the certificate is not stored; the next agent needs the controller for one", "error", err)
	}
}

func decodeCertificate(data []byte) (*tls.Certificate, error) {
	certificate, err := tls.X509KeyPair(data, data)
	return &certificate, err
}

func encodeCertificate(certificate *tls.Certificate) ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return nil, err
	}
	data := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	for _, der := range certificate.Certificate {
		data = append(data, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return data, nil
}
