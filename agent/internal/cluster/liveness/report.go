package liveness

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// Limits on reports from peers.
const (
	maxNameLength = 253 // maximum length of a node name
	// maxUnsigned limits the certificate and unknown fields, which any peer can add to a report that it forwards.
	maxUnsigned  = 16 << 10
	maxClockSkew = 5 * time.Minute
)

// Reasons for rejecting a peer's report. They match the reasons for records in package peer.
const (
	malformed     = "malformed"
	notUnderstood = "not-understood" // possibly from a newer release
	badSignature  = "bad-signature"
	unknownKey    = "unknown-key"
	future        = "future"
	tooMuch       = "too-much"
)

// errMisbehaves indicates a peer that sends data that no release would send.
var errMisbehaves = errors.New("peer violated the protocol")

// signedBytes returns the bytes to sign. The prefix provides domain separation, so that no other signature by the key
// is valid for a report.
func signedBytes(report []byte) []byte {
	return append([]byte("fingerpost.peer.v1.Report\x00"), report...)
}

// sign encodes and signs a report for sending.
func sign(id *peer.Identity, r Report) (*peerv1.SignedReport, error) {
	report, err := proto.Marshal(&peerv1.Report{Observer: r.Observer, TimeMs: r.Time, Silent: r.Silent})
	if err != nil {
		return nil, fmt.Errorf("failed to encode the liveness report: %w", err)
	}
	signed := &peerv1.SignedReport{Report: report}
	signed.Signature, signed.PublicKey, signed.Certificate = id.Sign(signedBytes(report))
	return signed, nil
}

// decode parses a peer's report without verifying its signature. reason is set if the report must be rejected.
func decode(now time.Time, signed *peerv1.SignedReport) (r Report, reason string) {
	unsigned := len(signed.GetCertificate()) + len(signed.ProtoReflect().GetUnknown())
	if len(signed.GetPublicKey()) != ed25519.PublicKeySize || len(signed.GetSignature()) != ed25519.SignatureSize ||
		unsigned > maxUnsigned || len(signed.GetReport()) > maxSilent*(maxNameLength+8) {
		return r, notUnderstood
	}
	var p peerv1.Report
	if err := proto.Unmarshal(signed.GetReport(), &p); err != nil {
		return r, malformed
	}
	isName := func(s string) bool { return s != "" && len(s) <= maxNameLength }
	if !isName(p.GetObserver()) || len(p.GetSilent()) > maxSilent || slices.ContainsFunc(p.GetSilent(), func(s string) bool { return !isName(s) }) {
		return r, notUnderstood
	}
	if p.GetTimeMs() > now.Add(maxClockSkew).UnixMilli() {
		return r, future
	}
	r = Report{Observer: p.GetObserver(), Time: p.GetTimeMs(), Silent: p.GetSilent()}
	slices.Sort(r.Silent)
	r.Silent = slices.Compact(r.Silent)
	return r, ""
}
