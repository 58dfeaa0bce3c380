package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/collect"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// must returns the result of a call that cannot fail.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fixedKey returns the same key in every process, so that saved inputs stay valid.
func fixedKey(n byte) (ed25519.PublicKey, ed25519.PrivateKey) {
	private := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
	return private.Public().(ed25519.PublicKey), private
}

// Signers of records, as arguments of fixedKey.
const (
	hostKey     = iota // the agent of n1, which has the pod of owner(1)
	memberKey          // the agent of n2
	strangerKey        // no agent
	signerCount
)

func signedBy(signer byte, statement []byte) *peerv1.Record {
	public, private := fixedKey(signer)
	return &peerv1.Record{Statement: statement, PublicKey: public, Signature: ed25519.Sign(private, signedBytes(statement))}
}

// newReceivingExchange returns the exchange of n0, which does not run.
func newReceivingExchange(id *Identity) (*Exchange, *nodecache.Directory) {
	dir := nodecache.New(nodecache.Options{})
	pod := podtest.Cached("a-1", "a", owner(1), netip.MustParseAddr("192.0.2.1"), 50051)
	pod.CollectOn = true
	dir.UpsertPod(pod)
	x := New(Options{Node: "n0", Directory: WrapDirectory(dir), Identity: id, Network: NewTransport(id, nil)})
	host, _ := fixedKey(hostKey)
	member, _ := fixedKey(memberKey)
	x.SetMembers([]Member{
		{Node: "n1", Keys: []Fingerprint{FingerprintOf(host)}},
		{Node: "n2", Keys: []Fingerprint{FingerprintOf(member)}},
	})
	return x, dir
}

func editedStatement(edit func(*peerv1.Statement)) []byte {
	st := newStatement(owner(1), "n1", info(), newFileStore())
	edit(st)
	return must(proto.Marshal(st))
}

// FuzzRecord signs a statement, overwrites fields of the record with envelope, and sends it followed by a file. Only a
// record that the owner's node signed takes effect, and its content is safe to store and to forward.
func FuzzRecord(f *testing.F) {
	valid := editedStatement(func(*peerv1.Statement) {})
	for signer := range byte(signerCount) {
		f.Add(valid, signer, []byte{}, []byte("file one"))
	}
	for _, edit := range []func(*peerv1.Statement){
		func(st *peerv1.Statement) { st.Failure = &peerv1.Failure{Reason: "a\nb", NextMs: 1, Hung: true} },
		func(st *peerv1.Statement) { st.Ports[0].State, st.SilentPorts = "quic", []uint32{0, 80, 70000} },
		func(st *peerv1.Statement) { st.Ports = append(st.Ports, st.Ports[0], &peerv1.Port{Port: 1 << 16}) },
		func(st *peerv1.Statement) { st.CollectedMs = math.MinInt64 },
		func(st *peerv1.Statement) { st.CollectedMs = math.MaxInt64 },
		func(st *peerv1.Statement) { st.Variants[0].CollectedMs = 1 << 60 },
		func(st *peerv1.Statement) { st.Pod, st.Variants[0].From = "\x1b[2J", "\x1b[2J" },
	} {
		f.Add(editedStatement(edit), byte(hostKey), []byte{}, []byte("another file"))
	}
	f.Add(editedStatement(func(st *peerv1.Statement) { st.Node = "n2" }), byte(memberKey), []byte{}, []byte{})
	f.Add(valid, byte(hostKey), must(proto.Marshal(&peerv1.Record{Signature: make([]byte, 64)})), []byte{})
	for _, size := range []int{100, 17 << 10} {
		unknown := protowire.AppendBytes(protowire.AppendTag(nil, 99, protowire.BytesType), make([]byte, size))
		f.Add(valid, byte(hostKey), unknown, []byte{})
	}
	id := must(NewIdentity("n0"))
	host, _ := fixedKey(hostKey)
	f.Fuzz(func(t *testing.T, statement []byte, signer byte, envelope, file []byte) {
		raw := signedBy(signer%signerCount, statement)
		if (proto.UnmarshalOptions{Merge: true}).Unmarshal(envelope, raw) != nil {
			return
		}
		x, dir := newReceivingExchange(id)
		err := x.receiveRecords("n2", []*peerv1.Record{raw})
		x.receiveFiles([]*peerv1.File{{Content: file}}, nil)
		x.expirePending(time.Now().Add(2 * filesTimeout))
		result := dir.CollectResult(owner(1))
		if len(x.records) == 0 {
			if result.Knowledge != nodecache.Unknown || len(x.files.files) > 0 || x.sums != [bucketCount]uint64{} {
				t.Fatalf("a rejected record left the result %+v and %d files", result, len(x.files.files))
			}
			if signer == hostKey && len(envelope) == 0 && bytes.Equal(statement, valid) {
				t.Fatalf("the valid record was rejected: %v", err)
			}
			return
		}
		if err != nil || !ed25519.Verify(host, signedBytes(raw.GetStatement()), raw.GetSignature()) {
			t.Fatalf("accepted a record that the owner's node did not sign, or with the error %v", err)
		}
		r := x.recent[0].record
		if size := proto.Size(raw); size > r.size || size > len(raw.GetStatement())+17<<10 {
			t.Errorf("a record of %d bytes with a statement of %d counts as %d", size, len(raw.GetStatement()), r.size)
		}
		if result.Info != nil {
			checkPeerInfo(t, result.Info, r.allFiles)
		}
	})
}

// checkPeerInfo checks the info from a record that names the files.
func checkPeerInfo(t *testing.T, info *nodecache.Info, files []fileHash) {
	t.Helper()
	if _, err := json.Marshal(info); err != nil {
		t.Errorf("the info cannot be saved: %v", err)
	}
	if info.Latest().After(time.Now().Add(maxClockSkew)) {
		t.Errorf("the info is from %v, so no later result can replace it", info.Latest())
	}
	if strings.ContainsAny(info.Pod, "\x1b\n") {
		t.Errorf("the pod is %q", info.Pod)
	}
	for p := range info.All() {
		if p.Port == 0 || len(p.Services) > maxServices || (p.State == nodecache.PortServes) != (len(p.Services) > 0) {
			t.Errorf("invalid port %+v", p)
		}
		for _, s := range p.Services {
			if !collect.ValidName(s.Name) || nodecache.IsInfrastructure(s.Name) {
				t.Errorf("invalid service %q", s.Name)
			}
		}
		for _, file := range p.Files {
			if !slices.Contains(files, sha256.Sum256([]byte(file.Value()))) {
				t.Errorf("the record does not name the file %q", file.Value())
			}
		}
	}
	// Another agent re-signs the info when the signer's pod is removed.
	if _, err := decode(signedBy(hostKey, must(proto.Marshal(newStatement(owner(1), "n1", info, newFileStore()))))); err != nil {
		t.Errorf("the info cannot be signed again: %v", err)
	}
}

// FuzzFetchRequest checks that a response has only what was requested.
func FuzzFetchRequest(f *testing.F) {
	hash := sha256.Sum256([]byte("file one"))
	owners := []*peerv1.OwnerKey{ownerKeyToProto(owner(1)), ownerKeyToProto(owner(2)), {}}
	f.Add(must(proto.Marshal(&peerv1.FetchRequest{Version: version, Owners: owners, Files: [][]byte{hash[:], hash[:5]}})))
	f.Add(must(proto.Marshal(&peerv1.FetchRequest{Owners: owners, History: &peerv1.HistoryRequest{Sums: []uint64{1}}})))
	x, _ := newReceivingExchange(must(NewIdentity("n0")))
	record := signedBy(hostKey, editedStatement(func(*peerv1.Statement) {}))
	err := x.receiveRecords("n1", []*peerv1.Record{record})
	x.receiveFiles([]*peerv1.File{{Content: []byte("file one")}, {Content: []byte("file two")}}, nil)
	if err != nil || x.Author(owner(1)) != "n1" {
		f.Fatalf("the valid record was rejected: %v", err)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		req := &peerv1.FetchRequest{}
		if proto.Unmarshal(message, req) != nil {
			return
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		resp, isPending := x.answerLocked(req)
		if isPending || len(resp.GetResults()) != min(len(req.GetOwners()), maxFetch) {
			t.Fatalf("%d results for %d owners, pending: %v", len(resp.GetResults()), len(req.GetOwners()), isPending)
		}
		for i, result := range resp.GetResults() {
			if isKnown := ownerKeyFromProto(req.GetOwners()[i]) == owner(1); isKnown != (result.GetRecord() == record) {
				t.Errorf("the result for %v is %v", req.GetOwners()[i], result)
			}
		}
		for _, file := range resp.GetFiles() {
			hash := sha256.Sum256(file.GetContent())
			if !slices.ContainsFunc(req.GetFiles(), func(h []byte) bool { return bytes.Equal(h, hash[:]) }) {
				t.Errorf("the file %q was not requested", file.GetContent())
			}
		}
	})
}

// FuzzCertificate signs the body of a certificate. A key is trusted only for the node that the CA certified it for.
func FuzzCertificate(f *testing.F) {
	caPublic, caKey := fixedKey(10)
	_, otherKey := fixedKey(11)
	agentKey, _ := fixedKey(hostKey)
	expires := time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "peers"}, NotAfter: expires,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	ca = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, ca, ca, caPublic, caKey))))
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	body := func(uris ...string) []byte {
		c := &x509.Certificate{SerialNumber: big.NewInt(2), NotAfter: expires, BasicConstraintsValid: true}
		for _, uri := range uris {
			c.URIs = append(c.URIs, must(url.Parse(uri)))
		}
		return must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, c, ca, agentKey, caKey)))).RawTBSCertificate
	}
	valid := body("fingerpost://node/n1")
	f.Add(valid)
	f.Add(ca.RawTBSCertificate)
	f.Add(body("fingerpost://node/n1", "fingerpost://node/n2"))
	f.Add(body("spiffe://node/n1", "fingerpost://node/n1?a#b", "fingerpost://node/", "fingerpost://node/n%32"))
	f.Fuzz(func(t *testing.T, body []byte) {
		signedWith := func(key ed25519.PrivateKey) []byte {
			return must(asn1.Marshal(struct {
				Body      asn1.RawValue
				Algorithm pkix.AlgorithmIdentifier
				Signature asn1.BitString
			}{
				asn1.RawValue{FullBytes: body},
				pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 3, 101, 112}}, // Ed25519
				asn1.BitString{Bytes: ed25519.Sign(key, body), BitLength: 8 * ed25519.SignatureSize},
			}))
		}
		c := &Certificates{roots: roots, trusted: map[[sha256.Size]byte]trustedCertificate{}}
		if node, ok := c.Trust(FingerprintOf(agentKey), signedWith(otherKey)); ok || len(c.trusted) > 0 {
			t.Fatalf("trusted or cached a certificate of another CA for %q", node)
		}
		der := signedWith(caKey)
		node, ok := c.Trust(FingerprintOf(agentKey), der)
		if !ok {
			if bytes.Equal(body, valid) {
				t.Error("the valid certificate was rejected")
			}
			return
		}
		leaf := must(x509.ParseCertificate(der))
		isNamed := slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool {
			return u.Scheme == "fingerpost" && u.Host == "node" && u.Path == "/"+node
		})
		if node == "" || !isNamed || leaf.IsCA || !agentKey.Equal(leaf.PublicKey) || time.Now().After(leaf.NotAfter) {
			t.Errorf("trusted %+v for %q", leaf, node)
		}
		if _, ok := c.Trust(FingerprintOf(caPublic), der); ok {
			t.Error("the cached certificate is trusted for another key")
		}
	})
}
