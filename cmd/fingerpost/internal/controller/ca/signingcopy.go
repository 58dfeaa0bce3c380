package ca

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"time"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// syncSigningCopy backs up the signing CA in a second Secret and returns the previously stored CA, or nil. Replacing
// the CA overwrites its key, but a controller that starts during the rotation still needs that key.
func (s *Authorities) syncSigningCopy(ctx context.Context, b bundle, current *Authority, now time.Time) (*Authority, error) {
	secrets := "/api/v1/namespaces/" + s.namespace + "/secrets"
	method, path, found := http.MethodPut, secrets+"/"+protocol.SigningCAName, &secret{}
	switch err := s.api.Get(ctx, path, found); {
	case kubeclient.Code(err) == http.StatusNotFound:
		method, path, found = http.MethodPost, secrets, newSecret(s.namespace, protocol.SigningCAName)
	case err != nil:
		return nil, fmt.Errorf("failed to read Secret %s/%s: %w", s.namespace, protocol.SigningCAName, err)
	}
	stored, err := parse(found.Data["tls.crt"], found.Data["tls.key"], now)
	if err != nil {
		stored = nil // missing or expired
	}
	if !b.firstSigns(now, s.options.Delay) || stored != nil && stored.certificate.Equal(current.certificate) {
		return stored, nil
	}
	key, err := x509.MarshalPKCS8PrivateKey(current.key)
	if err != nil {
		return stored, err
	}
	found.Data = map[string][]byte{
		"tls.crt": encodePEM(current.certificate.Raw),
		"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}
	// A conflict means that another controller wrote it first.
	if err := s.api.Send(ctx, method, path, nil, found, nil); err != nil && kubeclient.Code(err) != http.StatusConflict {
		return stored, fmt.Errorf("failed to write Secret %s/%s: %w", s.namespace, protocol.SigningCAName, err)
	}
	return stored, nil
}
