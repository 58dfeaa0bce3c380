package rig

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Authority is a certificate authority for tests.
type Authority struct {
	Certificate *x509.Certificate
	PEM         []byte
	key         *ecdsa.PrivateKey
}

// NewAuthority returns a certificate authority that is valid for a day.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	a := &Authority{key: newKey(t)}
	template := certificateTemplate(t)
	template.Subject = pkix.Name{CommonName: "test"}
	template.IsCA, template.BasicConstraintsValid, template.KeyUsage, template.ExtKeyUsage = true, true, x509.KeyUsageCertSign, nil
	a.Certificate = a.sign(t, template, template, a.key.Public())
	a.PEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate.Raw})
	return a
}

// LoadAuthority returns a certificate authority for a PEM-encoded certificate and ECDSA key.
func LoadAuthority(t testing.TB, certificate, key []byte) *Authority {
	t.Helper()
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return &Authority{Certificate: pair.Leaf, PEM: certificate, key: pair.PrivateKey.(*ecdsa.PrivateKey)}
}

// Sign returns a certificate for a public key, valid for servers and clients with any of the names.
func (a *Authority) Sign(t testing.TB, key any, addresses []netip.Addr, dnsNames ...string) *x509.Certificate {
	t.Helper()
	template := certificateTemplate(t)
	template.DNSNames = dnsNames
	for _, address := range addresses {
		template.IPAddresses = append(template.IPAddresses, net.IP(address.AsSlice()))
	}
	return a.sign(t, template, a.Certificate, key)
}

// Issue returns a certificate with a new key.
func (a *Authority) Issue(t testing.TB, addresses []netip.Addr, dnsNames ...string) *tls.Certificate {
	t.Helper()
	key := newKey(t)
	leaf := a.Sign(t, key.Public(), addresses, dnsNames...)
	return &tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf}
}

// IssueUser returns a client certificate that the API server authenticates as the given user and groups.
func (a *Authority) IssueUser(t testing.TB, name string, groups ...string) *tls.Certificate {
	t.Helper()
	key := newKey(t)
	template := certificateTemplate(t)
	template.Subject = pkix.Name{CommonName: name, Organization: groups}
	leaf := a.sign(t, template, a.Certificate, key.Public())
	return &tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf}
}

// WriteKeyPair writes a certificate and its key, and returns the paths.
func WriteKeyPair(t testing.TB, c *tls.Certificate) (certificate, key string) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	certificate, key = filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	for path, block := range map[string]*pem.Block{certificate: {Type: "CERTIFICATE", Bytes: c.Certificate[0]}, key: {Type: "PRIVATE KEY", Bytes: der}} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return certificate, key
}

func (a *Authority) sign(t testing.TB, template, parent *x509.Certificate, key any) *x509.Certificate {
	t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, a.key)
	if err != nil {
		t.Fatal(err)
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func certificateTemplate(t testing.TB) *x509.Certificate {
	t.Helper()
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		t.Fatal(err)
	}
	return &x509.Certificate{
		SerialNumber: serial, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}

// ProjectVolume writes a projected volume as the kubelet does: each file is a symlink into a directory that is swapped
// atomically.
func ProjectVolume(t testing.TB, dir string, files map[string][]byte) {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	old, _ := os.Readlink(filepath.Join(dir, "..data")) // absent on the first call
	content, err := os.MkdirTemp(dir, "..data-")
	check(err)
	check(os.Chmod(content, 0o755))
	for name, text := range files {
		check(os.WriteFile(filepath.Join(content, name), text, 0o644))
	}
	check(os.Symlink(filepath.Base(content), filepath.Join(dir, "..data_tmp")))
	check(os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
	for name := range files {
		if link := filepath.Join(dir, name); old == "" {
			check(os.Symlink("..data/"+name, link))
		}
	}
	if old != "" {
		check(os.RemoveAll(filepath.Join(dir, old)))
	}
}

// ChangeClaims returns a token with other claims and the old signature.
func ChangeClaims(t *testing.T, token string, change func(map[string]any)) string {
	t.Helper()
	parts := strings.Split(token, ".")
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	claims := map[string]any{}
	if err = errors.Join(err, json.Unmarshal(text, &claims)); err != nil {
		t.Fatal(err)
	}
	change(claims)
	if text, err = json.Marshal(claims); err != nil {
		t.Fatal(err)
	}
	parts[1] = base64.RawURLEncoding.EncodeToString(text)
	return strings.Join(parts, ".")
}
