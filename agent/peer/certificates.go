package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// The files of a Secret of type kubernetes.io/tls.
const (
	certificateFile = "tls.crt"
	keyFile         = "tls.key"
	authorityFile   = "ca.crt"
)

const (
	// reloadInterval is how often the files are read. The kubelet updates the files of a
	// changed Secret within a minute.
	reloadInterval = 10 * time.Second
	// maxTrusted limits the verified certificates that are kept.
	maxTrusted = 16384
)

// Certificates are the certificates in a directory: that of this agent, and that of the
// authority which signs the certificates of all agents. A certificate names its node by the
// URI fingerpost://node/NODE among its subject alternative names. The methods are safe for
// concurrent use.
type Certificates struct {
	dir, node string
	identity  *Identity

	// mu guards the fields below.
	mu      sync.Mutex
	hash    [sha256.Size]byte // of the files in use
	roots   *x509.CertPool
	trusted map[[sha256.Size]byte]trustedCertificate // by the hash of the certificate
	err     error
}

type trustedCertificate struct {
	key     Fingerprint
	node    string
	expires time.Time
}

// LoadCertificates reads tls.crt, tls.key and ca.crt in the directory. The error is one line
// that names the file and what is wrong with it.
func LoadCertificates(dir, node string) (*Certificates, error) {
	c := &Certificates{dir: dir, node: node}
	if err := c.load(); err != nil {
		return nil, err
	}
	return c, nil
}

// Identity returns the identity of this agent. It changes with the files.
func (c *Certificates) Identity() *Identity { return c.identity }

// Err says why the current files are not in use; nil if they are.
func (c *Certificates) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Watch reloads changed files until ctx ends. A nil log discards.
func (c *Certificates) Watch(ctx context.Context, log *slog.Logger) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	logged := ""
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		err := c.load()
		c.mu.Lock()
		c.err = err
		c.mu.Unlock()
		if err == nil {
			logged = ""
		} else if logged != err.Error() {
			logged = err.Error()
			log.Warn("cannot use the new certificates for peers; the previous ones stay in use", "error", err)
		}
	}
}

// load reads the files and uses them if they have changed and are valid.
func (c *Certificates) load() error {
	var content [3][]byte
	hash := sha256.New()
	for i, name := range [...]string{certificateFile, keyFile, authorityFile} {
		var err error
		if content[i], err = os.ReadFile(filepath.Join(c.dir, name)); err != nil {
			return err
		}
		fmt.Fprintf(hash, "%d\n%s", len(content[i]), content[i])
	}
	sum := [sha256.Size]byte(hash.Sum(nil))
	c.mu.Lock()
	unchanged := c.roots != nil && c.hash == sum
	c.mu.Unlock()
	if unchanged {
		return nil
	}
	pair, err := tls.X509KeyPair(content[0], content[1])
	if err != nil {
		return fmt.Errorf("%s and %s in %s: %w", certificateFile, keyFile, c.dir, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(content[2]) {
		return fmt.Errorf("%s in %s has no certificate in PEM", authorityFile, c.dir)
	}
	in := fmt.Sprintf("%s in %s", certificateFile, c.dir)
	if t, err := verifyCertificate(roots, pair.Certificate[0]); err != nil {
		return fmt.Errorf("%s: other agents would refuse it: %w", in, err)
	} else if t.node != c.node {
		return fmt.Errorf("%s is for node %q, and this agent is on %q", in, t.node, c.node)
	}
	if c.identity == nil {
		c.identity = &Identity{Attach: true}
	}
	if err := c.identity.Renew(pair); err != nil {
		return fmt.Errorf("%s: %w", in, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hash, c.roots, c.trusted = sum, roots, map[[sha256.Size]byte]trustedCertificate{}
	return nil
}

// Trust is a [Options.Trust] function.
func (c *Certificates) Trust(key Fingerprint, certificate []byte) (node string, ok bool) {
	if len(certificate) == 0 {
		return "", false
	}
	hash := sha256.Sum256(certificate)
	c.mu.Lock()
	roots := c.roots
	t, known := c.trusted[hash]
	c.mu.Unlock()
	if !known {
		var err error
		if t, err = verifyCertificate(roots, certificate); err != nil {
			return "", false
		}
		c.mu.Lock()
		if c.roots == roots {
			if len(c.trusted) >= maxTrusted {
				clear(c.trusted)
			}
			c.trusted[hash] = t
		}
		c.mu.Unlock()
	}
	if t.key != key || time.Now().After(t.expires) {
		return "", false
	}
	return t.node, true
}

// verifyCertificate verifies the certificate (DER) of an agent. Agents do not send
// intermediate certificates, so that ca.crt must have the one that signed it.
func verifyCertificate(roots *x509.CertPool, der []byte) (t trustedCertificate, err error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return t, err
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return t, fmt.Errorf("its key is %v, and peers sign with Ed25519: make one with openssl genpkey -algorithm ed25519", leaf.PublicKeyAlgorithm)
	}
	if leaf.IsCA {
		return t, errors.New("it is an authority's")
	}
	t.key, t.expires = FingerprintOf(key), leaf.NotAfter
	for _, u := range leaf.URIs {
		if u.Scheme != "fingerpost" || u.Host != "node" || len(u.Path) < 2 || u.RawQuery != "" || u.Fragment != "" {
			continue
		}
		if t.node != "" {
			return t, errors.New("it names two nodes")
		}
		t.node = u.Path[1:]
	}
	if t.node == "" {
		return t, errors.New("it names no node: give it the alternative name URI:fingerpost://node/NODE")
	}
	for _, usage := range [...]x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
			return t, err
		}
	}
	return t, nil
}
