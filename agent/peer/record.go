package peer

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
	"unique"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/collect"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
)

var (
	// errMalformed indicates a record that no release produces: invalid protobuf or an invalid signature.
	errMalformed = errors.New("malformed record")
	// errNotUnderstood indicates a record that may come from a newer release. The sender is not penalized.
	errNotUnderstood = errors.New("record is not supported by this release")
)

// The limits for the services of a pod (agent/collect) apply to records too.
const (
	maxNameLength = 253 // maximum length of a Kubernetes object name
	maxPorts      = 64
	maxServices   = 1024
	maxMethods    = 16384
	maxFiles      = 4096
)

// maxUnsigned limits the bytes of a record that its signature does not cover: the certificate and unknown fields. Any
// peer can add them, and other agents would be penalized for forwarding too much data.
const maxUnsigned = 16 << 10

// ownerKey is an interned key. As the key of a map it takes one word, and a lookup reads no
// string.
type ownerKey = unique.Handle[nodecache.OwnerKey]

type fileHash [sha256.Size]byte

func compareHashes(a, b fileHash) int { return bytes.Compare(a[:], b[:]) }

// Record is the signed statement of one agent about one owner. It is immutable.
type Record struct {
	key         ownerKey
	bucket      int    // the owner's checksum bucket in a SyncRequest
	node        string // the signer's node
	collected   int64  // ms
	signed      int64  // ms
	id          uint64
	fingerprint Fingerprint
	raw         *peerv1.Record
	size        int

	failure         *nodecache.Failure // nil if info is set
	info            *nodecache.Info    // without its files
	hasUnknownPorts bool               // ports that this release does not understand
	files           [][]fileHash       // per port, in the order of info.All
	allFiles        []fileHash         // distinct

	verified atomic.Bool // the signature is known to be valid
}

// isNewerThan reports whether r replaces old, which may be nil. A result always replaces a failure. Otherwise the later
// collection time wins, then the later signing time.
func (r *Record) isNewerThan(old *Record) bool {
	if old == nil {
		return true
	}
	if isFailure := r.failure != nil; isFailure != (old.failure != nil) {
		return !isFailure
	}
	return cmp.Or(cmp.Compare(r.collected, old.collected), cmp.Compare(r.signed, old.signed), cmp.Compare(r.id, old.id)) > 0
}

func (r *Record) isSignatureValid() bool {
	if !r.verified.Load() && ed25519.Verify(r.raw.GetPublicKey(), signedBytes(r.raw.GetStatement()), r.raw.GetSignature()) {
		r.verified.Store(true)
	}
	return r.verified.Load()
}

// signedBytes returns the bytes to sign. The prefix provides domain separation, so that no other signature by the key,
// such as one from TLS, is valid for a statement.
func signedBytes(statement []byte) []byte {
	return append([]byte("fingerpost.peer.v1.Statement\x00"), statement...)
}

func sign(id *Identity, st *peerv1.Statement) (*Record, error) {
	statement, err := (proto.MarshalOptions{Deterministic: true}).Marshal(st)
	if err != nil {
		return nil, err
	}
	raw := &peerv1.Record{Statement: statement}
	raw.Signature, raw.PublicKey, raw.Certificate = id.Sign(signedBytes(statement))
	r, err := decode(raw)
	if err == nil {
		r.verified.Store(true)
	}
	return r, err
}

// newStatement returns the statement about an owner, and adds its files to the store.
func newStatement(key nodecache.OwnerKey, node string, info *nodecache.Info, files *fileStore) *peerv1.Statement {
	st := &peerv1.Statement{
		Owner: ownerKeyToProto(key), Node: node, CollectedMs: info.Latest().UnixMilli(), Pod: info.Pod,
		Images: info.Images, Ports: portsToProto(info.Ports, files), SilentPorts: numbersToProto(info.Silent),
	}
	for _, v := range info.Variants {
		st.Variants = append(st.Variants, &peerv1.Variant{
			Images: v.Images, PodUid: v.Pod, From: v.From, CollectedMs: v.Collected.UnixMilli(), Ports: portsToProto(v.Ports, files),
		})
	}
	if proto.Size(st) > maxRecord-4096 {
		removeMethods(st)
	}
	return st
}

func portsToProto(ports []nodecache.PortInfo, files *fileStore) []*peerv1.Port {
	var out []*peerv1.Port
	for _, p := range ports {
		q := &peerv1.Port{Port: uint32(p.Port), State: string(p.State), Detail: singleLine(p.Detail), Linkable: p.Linkable, Hash: p.Hash, Omitted: string(p.Omitted)}
		q.StreamLimit = uint32(p.StreamLimit)
		for _, s := range p.Services {
			q.Services = append(q.Services, &peerv1.Service{Name: s.Name, Methods: s.Methods, Undescribed: s.Undescribed})
		}
		for _, f := range p.Files {
			if len(f.Value()) > maxFile {
				q.Linkable = false
				continue
			}
			h := files.add(f)
			q.Files = append(q.Files, h[:])
		}
		slices.SortFunc(q.Files, bytes.Compare)
		out = append(out, q)
	}
	return out
}

func numbersToProto(ports []uint16) (out []uint32) {
	for _, port := range ports {
		out = append(out, uint32(port))
	}
	return out
}

func silentPorts(st *peerv1.Statement) nodecache.PortSet {
	var ports []uint16
	for _, port := range st.GetSilentPorts() {
		if port >= 1 && port <= 65535 && len(ports) < maxPorts {
			ports = append(ports, uint16(port))
		}
	}
	return nodecache.NewPortSet(ports...)
}

// removeMethods shrinks an oversized statement by removing methods and files, which routing does not need.
func removeMethods(st *peerv1.Statement) {
	ports := slices.Clone(st.GetPorts())
	for _, v := range st.GetVariants() {
		ports = append(ports, v.GetPorts()...)
	}
	for _, p := range ports {
		p.Linkable, p.Files = false, nil
		for _, s := range p.GetServices() {
			s.Methods, s.Undescribed = nil, true
		}
	}
}

// singleLine converts s to a single, length-limited line of valid UTF-8, which protobuf requires.
func singleLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == utf8.RuneError {
			return ' '
		}
		return r
	}, s[:min(len(s), 512)])
}

func ownerKeyToProto(k nodecache.OwnerKey) *peerv1.OwnerKey {
	return &peerv1.OwnerKey{Uid: k.UID, Revision: k.Revision}
}

func ownerKeyFromProto(k *peerv1.OwnerKey) nodecache.OwnerKey {
	return nodecache.OwnerKey{UID: k.GetUid(), Revision: k.GetRevision()}
}

// contentHash returns the hash of a statement, excluding its author and timestamps. Nodes with the same result compute
// the same hash.
func contentHash(st *peerv1.Statement) [sha256.Size]byte {
	st = proto.CloneOf(st)
	st.Node, st.Pod, st.CollectedMs, st.SignedMs = "", "", 0, 0
	for _, v := range st.GetVariants() {
		v.From, v.CollectedMs = "", 0
	}
	raw, _ := proto.MarshalOptions{Deterministic: true}.Marshal(st) // the statement was marshalled before
	return sha256.Sum256(raw)
}

func (r *Record) statement() *peerv1.Statement {
	var st peerv1.Statement
	_ = proto.Unmarshal(r.raw.GetStatement(), &st) // decode has unmarshalled the statement before
	return &st
}

// decode parses the parts of a record that this release understands. It returns errMalformed or errNotUnderstood. It
// does not verify the signature, because most records are discarded before that is needed.
func decode(raw *peerv1.Record) (*Record, error) {
	unsigned := len(raw.GetCertificate()) + len(raw.ProtoReflect().GetUnknown())
	r := &Record{raw: raw, size: len(raw.GetStatement()) + unsigned + 128}
	if r.size > maxRecord || unsigned > maxUnsigned ||
		len(raw.GetPublicKey()) != ed25519.PublicKeySize || len(raw.GetSignature()) != ed25519.SignatureSize {
		return nil, errNotUnderstood
	}
	var st peerv1.Statement
	if err := proto.Unmarshal(raw.GetStatement(), &st); err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	key := ownerKeyFromProto(st.GetOwner())
	r.node, r.collected, r.signed = st.GetNode(), st.GetCollectedMs(), st.GetSignedMs()
	if key.UID == "" || len(key.UID) > maxNameLength || len(key.Revision) > maxNameLength || r.node == "" || len(r.node) > maxNameLength {
		return nil, errNotUnderstood
	}
	r.key, r.bucket = unique.Make(key), bucketOf(key)
	r.fingerprint = FingerprintOf(raw.GetPublicKey())
	hash := sha256.Sum256(slices.Concat(raw.GetStatement(), raw.GetPublicKey()))
	r.id = binary.BigEndian.Uint64(hash[:])
	if f := st.GetFailure(); f != nil {
		r.failure = &nodecache.Failure{
			Reason: singleLine(f.GetReason()), Next: time.UnixMilli(f.GetNextMs()), Hung: f.GetHung(),
			Silent: silentPorts(&st),
		}
		return r, nil
	}
	images, variants := st.GetImages(), st.GetVariants()
	r.info = &nodecache.Info{
		Origin: nodecache.OriginPeer, Collected: r.collectedAt(r.collected), Pod: singleLine(st.GetPod()),
		Images: images[:min(len(images), nodecache.MaxVariants)], Ports: r.portsFromProto(st.GetPorts()),
		Silent: silentPorts(&st).List(),
	}
	slices.Sort(r.info.Images)
	for _, v := range variants[:min(len(variants), nodecache.MaxVariants)] {
		r.info.Variants = append(r.info.Variants, nodecache.Variant{
			Images: v.GetImages(), Pod: v.GetPodUid(), From: singleLine(v.GetFrom()),
			Collected: r.collectedAt(v.GetCollectedMs()), Ports: r.portsFromProto(v.GetPorts()),
		})
	}
	r.allFiles = slices.Concat(r.files...)
	slices.SortFunc(r.allFiles, compareHashes)
	r.allFiles = slices.Compact(r.allFiles)
	return r, nil
}

// collectedAt converts a collection time in the record. No part of a record is newer than the record itself, which
// receiveRecord compares with the clock. A time before the year 1 could not be encoded in a checkpoint.
func (r *Record) collectedAt(ms int64) time.Time {
	return time.UnixMilli(max(min(ms, r.collected), time.Time{}.UnixMilli()))
}

// portsFromProto reads ports, and adds the hashes of their files to r.files.
func (r *Record) portsFromProto(in []*peerv1.Port) []nodecache.PortInfo {
	in = slices.DeleteFunc(in, func(q *peerv1.Port) bool { return q.GetPort() == 0 || q.GetPort() > 65535 })
	slices.SortStableFunc(in, func(a, b *peerv1.Port) int { return cmp.Compare(a.GetPort(), b.GetPort()) })
	in = slices.CompactFunc(in, func(a, b *peerv1.Port) bool { return a.GetPort() == b.GetPort() })
	var out []nodecache.PortInfo
	for _, q := range in[:min(len(in), maxPorts)] {
		p, files, ok := portFromProto(q)
		if !ok {
			r.hasUnknownPorts = true
			p = nodecache.PortInfo{
				Port: p.Port, State: nodecache.PortNoReflection,
				Detail: fmt.Sprintf("an agent of another release reported state %q, which this release does not support",
					singleLine(q.GetState())),
			}
		}
		r.files = append(r.files, files)
		out = append(out, p)
	}
	return out
}

// portFromProto reads a port and the hashes of its files. It returns false for a port that
// this release does not understand.
func portFromProto(q *peerv1.Port) (p nodecache.PortInfo, files []fileHash, ok bool) {
	p = nodecache.PortInfo{
		Port: uint16(q.GetPort()), State: nodecache.PortState(q.GetState()), Detail: singleLine(q.GetDetail()), Linkable: q.GetLinkable(), Hash: q.GetHash(),
		StreamLimit: uint8(min(q.GetStreamLimit(), math.MaxUint8)),
		Omitted:     nodecache.Omission(singleLine(q.GetOmitted())),
	}
	methods := 0
	for _, s := range q.GetServices() {
		if !collect.ValidName(s.GetName()) || nodecache.IsInfrastructure(s.GetName()) {
			continue
		}
		names := slices.DeleteFunc(s.GetMethods(), func(m string) bool { return !collect.ValidName(m) })
		slices.Sort(names)
		methods += len(names)
		p.Services = append(p.Services, nodecache.Service{Name: s.GetName(), Methods: names, Undescribed: s.GetUndescribed()})
	}
	slices.SortFunc(p.Services, func(a, b nodecache.Service) int { return strings.Compare(a.Name, b.Name) })
	p.Services = slices.CompactFunc(p.Services, func(a, b nodecache.Service) bool { return a.Name == b.Name })
	for _, f := range q.GetFiles() {
		if len(f) == len(fileHash{}) {
			files = append(files, fileHash(f))
		} else {
			p.Linkable = false
		}
	}
	switch p.State {
	case nodecache.PortServes, nodecache.PortEmpty, nodecache.PortNoReflection, nodecache.PortDenied, nodecache.PortTLS, nodecache.PortNotGRPC:
	default:
		return p, nil, false
	}
	if (p.State == nodecache.PortServes) != (len(p.Services) > 0) || len(p.Services) > maxServices || methods > maxMethods || len(files) > maxFiles || len(p.Hash) > 64 {
		return p, nil, false
	}
	return p, files, true
}

// infoWithFiles returns the record's info with its files filled in from the store. A port with any missing file gets
// none.
func (r *Record) infoWithFiles(files *fileStore) *nodecache.Info {
	if len(r.allFiles) == 0 {
		return r.info
	}
	info := *r.info
	info.Ports = slices.Clone(info.Ports)
	info.Variants = slices.Clone(info.Variants)
	for n := range info.Variants {
		info.Variants[n].Ports = slices.Clone(info.Variants[n].Ports)
	}
	n := 0
	for p := range info.All() {
		if len(files.missing(r.files[n])) > 0 {
			p.Linkable, p.Omitted = false, nodecache.OmittedByPeer
		} else {
			p.Files = slices.Grow(p.Files, len(r.files[n]))
			for _, h := range r.files[n] {
				p.Files = append(p.Files, files.files[h].content)
			}
			slices.SortFunc(p.Files, func(a, b unique.Handle[string]) int { return cmp.Compare(a.Value(), b.Value()) })
		}
		n++
	}
	return &info
}

// replaceUnknownPorts keeps the previously known state for ports that this release does not understand.
func (r *Record) replaceUnknownPorts(info, known *nodecache.Info) *nodecache.Info {
	if !r.hasUnknownPorts || known == nil {
		return info
	}
	out := *info
	out.Ports = slices.Clone(info.Ports)
	for n, p := range out.Ports {
		i := slices.IndexFunc(known.Ports, func(k nodecache.PortInfo) bool { return k.Port == p.Port })
		if p.State == nodecache.PortNoReflection && i >= 0 {
			out.Ports[n] = known.Ports[i]
		}
	}
	return &out
}

// Fingerprint is the SHA-256 hash of the 32 bytes of an Ed25519 public key.
type Fingerprint [sha256.Size]byte

// FingerprintOf returns the fingerprint of a key.
func FingerprintOf(key ed25519.PublicKey) Fingerprint { return sha256.Sum256(key) }

// String returns the fingerprint as it appears in the pod annotation: 64 lowercase hexadecimal digits.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// ParseFingerprint parses the result of String.
func ParseFingerprint(s string) (f Fingerprint, err error) {
	if len(s) != hex.EncodedLen(len(f)) {
		return f, fmt.Errorf("invalid fingerprint %q: must be %d hexadecimal digits", s, hex.EncodedLen(len(f)))
	}
	_, err = hex.Decode(f[:], []byte(s))
	return f, err
}
