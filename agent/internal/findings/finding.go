package findings

import (
	"crypto/ed25519"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// subject is what a finding is about.
type subject struct {
	pool   resources.PoolID
	member string
}

// key identifies a finding and its later versions.
type key struct {
	subject
	node string // the signer
}

// finding is one node's statement about a subject.
type finding struct {
	key
	reason string // empty in a withdrawal
	time   int64  // Unix milliseconds, on the signer's clock
	signed *findingsv1.SignedFinding

	arrived time.Time
	// informed lists the nodes that have the finding, or for which it was queued.
	informed []string
}

func (f *finding) isWithdrawal() bool { return f.reason == "" }

func (f *finding) isExpired(now time.Time) bool {
	if f.isWithdrawal() {
		return now.Sub(f.arrived) >= withdrawalLifetime
	}
	return now.Sub(f.arrived) >= lifetime
}

// signedBytes returns the bytes to sign. The prefix makes the key's other signatures invalid for findings.
func signedBytes(finding []byte) []byte {
	return append([]byte("fingerpost.findings.v1.Finding\x00"), finding...)
}

// sign sets f.signed. It reports whether peers can decode the result.
func (f *finding) sign(sign func([]byte) ([]byte, ed25519.PublicKey, []byte)) bool {
	raw, err := proto.Marshal(&findingsv1.Finding{
		Node:             f.node,
		TimeMs:           f.time,
		Namespace:        f.pool.Namespace,
		ServiceNamespace: f.pool.Service.Namespace,
		ServiceName:      f.pool.Service.Name,
		Port:             uint32(f.pool.Port),
		GrpcService:      f.pool.GRPCService,
		Member:           f.member,
		Reason:           f.reason,
	})
	if err != nil {
		return false
	}
	f.signed = &findingsv1.SignedFinding{Finding: raw}
	f.signed.Signature, f.signed.PublicKey, f.signed.Certificate = sign(signedBytes(raw))
	return proto.Size(f.signed) <= maxSize
}

// decode parses a finding without verifying its signature. It returns nil if this release does not understand it.
func decode(signed *findingsv1.SignedFinding) *finding {
	var p findingsv1.Finding
	if proto.Size(signed) > maxSize || len(signed.GetPublicKey()) != ed25519.PublicKeySize ||
		proto.Unmarshal(signed.GetFinding(), &p) != nil || p.GetPort() > math.MaxUint16 {
		return nil
	}
	if r := p.GetReason(); r != "" && r != callstats.DemotedSlow && r != callstats.DemotedFailing {
		return nil
	}
	pool := resources.PoolID{
		Namespace:   p.GetNamespace(),
		Service:     nodecache.Name{Namespace: p.GetServiceNamespace(), Name: p.GetServiceName()},
		Port:        uint16(p.GetPort()),
		GRPCService: p.GetGrpcService(),
	}
	return &finding{
		key:    key{subject{pool, p.GetMember()}, p.GetNode()},
		reason: p.GetReason(),
		time:   p.GetTimeMs(),
		signed: signed,
	}
}
