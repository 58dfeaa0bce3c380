package client

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

// releasedCertificate returns a file in the format of release 94d13260. It is generated, so that the repository
// contains no private key.
func releasedCertificate(t *testing.T, life time.Duration) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(life)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})...)
}

func certificateIn(dir string) *Certificate {
	c := NewCertificate(nil, slog.New(slog.DiscardHandler))
	c.KeepIn(dir)
	return c
}

func TestUnreadableCertificateIsNeverOverwritten(t *testing.T) {
	valid := releasedCertificate(t, time.Hour)
	signed, err := decodeCertificate(releasedCertificate(t, time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	statedirtest.Component{
		Name:  statedir.ClientCertificate,
		Valid: valid,
		Newer: bytes.ReplaceAll(valid, []byte("PRIVATE KEY"), []byte("SEALED KEY")),
		Start: func(_ *testing.T, dir string) func() {
			c := certificateIn(dir)
			return func() { c.store(signed) }
		},
	}.Run(t)
}

func TestReleasedCertificateIsLoadedAndReplacesAnExpiredOne(t *testing.T) {
	sample := releasedCertificate(t, time.Hour)
	loaded, err := certificateIn(statedirtest.DirWith(t, statedir.ClientCertificate, sample)).Get()
	if err != nil {
		t.Fatal(err)
	}
	dir := statedirtest.DirWith(t, statedir.ClientCertificate, releasedCertificate(t, -time.Hour))
	c := certificateIn(dir)
	if _, err := c.Get(); err == nil {
		t.Error("an expired certificate is used")
	}
	c.store(&keyPair{Certificate: *loaded})
	if saved, err := os.ReadFile(filepath.Join(dir, "client-tls.pem")); err != nil || !bytes.Equal(saved, sample) {
		t.Errorf("the certificate was saved differently: %v", err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("the expired key was kept: %v", entries)
	}
}

func TestOnlySidecarsGetTheSecondCertificateAfterARestart(t *testing.T) {
	signed, err := decodeCertificate(releasedCertificate(t, time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	signed.forSidecars = []byte("second")
	dir := t.TempDir()
	certificateIn(dir).store(signed)
	for name, want := range map[string][]byte{
		"":                         signed.Leaf.Raw,
		protocol.ADSServerName:     signed.forSidecars,
		protocol.UnknownServerName: signed.forSidecars,
	} {
		got, err := certificateIn(dir).forServerName(name)
		if err != nil || len(got.Certificate) != 1 || !bytes.Equal(got.Certificate[0], want) {
			t.Errorf("wrong certificate for the server name %q; error: %v", name, err)
		}
	}
}
