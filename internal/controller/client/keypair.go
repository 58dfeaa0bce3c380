package client

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// sidecarBlock is the PEM type of keyPair.forSidecars.
const sidecarBlock = "CERTIFICATE FOR SIDECARS"

// keyPair is an agent's key with its certificates. It is immutable.
type keyPair struct {
	tls.Certificate
	forSidecars []byte // see [protocol.Certificate.ForSidecars]
}

func (p *keyPair) forServerName(name string) *tls.Certificate {
	isSidecar := name == protocol.ADSServerName || name == protocol.UnknownServerName
	if isSidecar && len(p.forSidecars) > 0 {
		return &tls.Certificate{Certificate: [][]byte{p.forSidecars}, PrivateKey: p.PrivateKey}
	}
	return &p.Certificate
}

func decodeCertificate(data []byte) (*keyPair, error) {
	certificate, err := tls.X509KeyPair(data, data)
	p := &keyPair{Certificate: certificate}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == sidecarBlock {
			p.forSidecars = block.Bytes
		}
	}
	return p, err
}

func encodeCertificate(p *keyPair) ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(p.PrivateKey)
	if err != nil {
		return nil, err
	}
	data := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	for _, der := range p.Certificate.Certificate {
		data = append(data, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	if len(p.forSidecars) > 0 {
		data = append(data, pem.EncodeToMemory(&pem.Block{Type: sidecarBlock, Bytes: p.forSidecars})...)
	}
	return data, nil
}
