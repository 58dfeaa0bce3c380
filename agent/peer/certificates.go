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

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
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
	// maxTrusted limits the cache of verified certificates.
	maxTrusted = 16384
)

// Certificates holds the certificates from a directory: this agent's certificate, and the CA that signs all agents'
// certificates. A certificate identifies its node with the URI SAN fingerpost://node/NODE. The methods are safe for
// concurrent use.
type Certificates struct {
	dir, node string
	identity  *Identity

	// mu guards the fields below.
	mu      sync.Mutex
	hash    [sha256.Size]byte // hash of the files in use
	roots   *x509.CertPool
	trusted map[[sha256.Size]byte]trustedCertificate // by the hash of the certificate
	err     error
}

type trustedCertificate struct {
	key     Fingerprint
	node    string
	expires time.Time
}

// LoadCertificates reads tls.crt, tls.key and ca.crt from dir. The error is a single line that names the file and the
// problem.
func LoadCertificates(dir, node string) (*Certificates, error) {
	c := &Certificates{dir: dir, node: node}
	if err := c.load(); err != nil {
		return nil, err
	}
	return c, nil
}

// Identity returns the identity of this agent. It changes with the files.
func (c *Certificates) Identity() *Identity { return c.identity }

// Err returns the reason why the current files could not be loaded, or nil if they are in use.
func (c *Certificates) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Watch reloads changed files until ctx is done. log may be nil.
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
			log.Warn("failed to reload the peer certificates; keeping the previous ones", "error", err)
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
		// The PEM decoder would silently skip a block that follows a byte-order mark.
		if content[i], err = manifest.Text(name, content[i]); err != nil {
			return fmt.Errorf("%s in %s: %w", name, c.dir, err)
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
		return fmt.Errorf("%s in %s contains no PEM certificate", authorityFile, c.dir)
	}
	in := fmt.Sprintf("%s in %s", certificateFile, c.dir)
	if t, err := verifyCertificate(roots, pair.Certificate[0]); err != nil {
		return fmt.Errorf("%s: other agents would reject it: %w", in, err)
	} else if t.node != c.node {
		return fmt.Errorf("%s is for node %q, but this agent is on %q", in, t.node, c.node)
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

// Trust implements [Options.Trust].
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

// verifyCertificate verifies an agent's DER certificate. Agents do not send intermediates, so ca.crt must contain the
// direct issuer.
func verifyCertificate(roots *x509.CertPool, der []byte) (t trustedCertificate, err error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return t, err
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return t, fmt.Errorf("certificate key is %v but must be Ed25519; "+
			"generate one with openssl genpkey -algorithm ed25519", leaf.PublicKeyAlgorithm)
	}
	if leaf.IsCA {
		return t, errors.New("certificate is a CA certificate")
	}
	t.key, t.expires = FingerprintOf(key), leaf.NotAfter
	for _, u := range leaf.URIs {
		if u.Scheme != "fingerpost" || u.Host != "node" || len(u.Path) < 2 || u.RawQuery != "" || u.Fragment != "" {
			continue
		}
		if t.node != "" {
			return t, errors.New("certificate names more than one node")
		}
		t.node = u.Path[1:]
	}
	if t.node == "" {
		return t, errors.New("certificate names no node; add the subject alternative name URI:fingerpost://node/NODE")
	}
	for _, usage := range [...]x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
			return t, err
		}
	}
	return t, nil
}
