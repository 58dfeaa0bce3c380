package peer

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
	"unique"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
)

// receivedRecord is a record and the node that sent it. from is empty if this agent signed the record.
type receivedRecord struct {
	record *Record
	from   string
}

// pendingRecord is a record that is not yet in effect.
type pendingRecord struct {
	receivedRecord
	at    time.Time
	bytes int // size of the files received so far
}

// hostedOwner is an owner for which this agent may sign records.
type hostedOwner struct {
	lastInfo *nodecache.Info // the info last compared with the current record
	// contested is set if another agent has an older record than this agent could sign.
	contested bool

	// The fields below are kept while the owner is pending.
	hosts          []string      // nodes with an eligible pod
	hostsChangedAt time.Duration // see Exchange.uptime
	considered     bool          // the collector was notified after the hosts became stable
}

// isKeyOfNodeLocked reports whether the record is signed with the key of its node's agent.
func (x *Exchange) isKeyOfNodeLocked(r *Record) bool {
	if r.fingerprint == x.identity.Fingerprint() {
		return r.node == x.node
	}
	if x.trust != nil {
		node, ok := x.trust(r.fingerprint, r.raw.GetCertificate())
		return ok && node == r.node
	}
	return x.members != nil && x.members.byKey[r.fingerprint] == r.node
}

// isValidLocked reports whether a record would still be accepted.
func (x *Exchange) isValidLocked(r *Record, hosts []string) bool {
	return x.isKeyOfNodeLocked(r) && slices.Contains(hosts, r.node)
}

// receiveRecords accepts or rejects the records from a peer. It returns an error if the peer misbehaved.
func (x *Exchange) receiveRecords(from string, raws []*peerv1.Record) error {
	for _, raw := range raws {
		r, err := x.decode(raw)
		if errors.Is(err, errNotUnderstood) {
			x.metrics.reject(notUnderstood)
			continue
		} else if err != nil {
			x.metrics.reject(malformed)
			return err
		}
		if reason := x.receiveRecord(r, from); reason != accepted {
			x.metrics.reject(reason)
			if reason == badSignature {
				return fmt.Errorf("%w: invalid signature on the record for revision %s", errMalformed, r.key.Value())
			}
		}
	}
	return nil
}

func (x *Exchange) receiveRecord(r *Record, from string) rejection {
	x.mu.Lock()
	defer x.mu.Unlock()
	if current := x.records[r.key]; current != nil && current.id == r.id {
		return accepted
	}
	if p, ok := x.notYetValid[r.key]; ok && p.record.id == r.id {
		return accepted
	}
	now := time.Now()
	if max(r.collected, r.signed) > now.Add(maxClockSkew).UnixMilli() {
		return future
	}
	reason := unknownKey
	if x.isKeyOfNodeLocked(r) {
		if !r.verified.Load() { // verification is slow, so release the lock
			x.mu.Unlock()
			isValid := r.isSignatureValid()
			x.mu.Lock()
			if !isValid {
				return badSignature
			}
		}
		reason = x.acceptLocked(r, from, true)
	}
	if reason.isTemporary() {
		if len(x.notYetValid) >= maxNotYetValid {
			for key := range x.notYetValid {
				delete(x.notYetValid, key)
				break
			}
		}
		x.notYetValid[r.key] = pendingRecord{receivedRecord: receivedRecord{r, from}, at: now}
	}
	return reason
}

// acceptLocked applies a record if it is valid. If awaitFiles is set and files are missing, it holds the record until
// they arrive.
func (x *Exchange) acceptLocked(r *Record, from string, awaitFiles bool) rejection {
	hosts, exists := x.dir.CollectableNodes(r.key.Value())
	switch {
	case !exists:
		return unknownOwner
	case !slices.Contains(hosts, r.node):
		return notHosted
	case !x.isKeyOfNodeLocked(r):
		return unknownKey
	case !r.isSignatureValid():
		return badSignature
	}
	if current := x.records[r.key]; current != nil && x.isValidLocked(current, hosts) && !r.isNewerThan(current) {
		if current.id == r.id {
			return accepted
		}
		return stale
	}
	missing := x.files.missing(r.allFiles)
	if !awaitFiles || len(missing) == 0 || !x.hasDescriptorSpaceLocked(r.key, 0) {
		return x.applyLocked(r, from)
	}
	if p, ok := x.withoutFiles[r.key]; !ok || r.isNewerThan(p.record) {
		x.withoutFiles[r.key] = pendingRecord{receivedRecord: receivedRecord{r, from}, at: time.Now()}
		for _, h := range missing {
			x.missingFiles[h] = append(x.missingFiles[h], r.key)
		}
	} else if p.record.id != r.id {
		return stale
	}
	if s := x.syncs[from]; s != nil {
		s.requestFilesLocked(missing)
	}
	return accepted
}

// applyLocked commits a record to the directory and stores it.
func (x *Exchange) applyLocked(r *Record, from string) rejection {
	var err error
	if r.failure != nil {
		err = x.dir.FailFromPeer(r.key.Value(), r.node, *r.failure)
	} else {
		err = x.dir.CommitFromPeer(r.key.Value(), r.node, r.replaceUnknownPorts(r.infoWithFiles(x.files), x.dir.CollectResult(r.key.Value()).Info))
	}
	switch {
	case err == nil:
	case errors.Is(err, nodecache.ErrStale):
		return unknownOwner
	case errors.Is(err, nodecache.ErrNotHosted):
		return notHosted
	case errors.Is(err, nodecache.ErrBusy):
		return stale // this agent is currently collecting the owner
	default: // ErrOlder
		known := x.dir.CollectResult(r.key.Value()).Info
		if r.failure != nil || known == nil || known.Latest().UnixMilli() > r.collected {
			if own := x.hosted[r.key]; own != nil && r.failure == nil {
				own.contested = true
				x.reviewQueue[r.key] = struct{}{}
				x.wakeUp()
			}
			return stale
		}
		// The info is already known, and another agent has re-signed it.
	}
	delete(x.withoutFiles, r.key)
	x.storeRecordLocked(r, from)
	x.removePendingLocked(r.key)
	return accepted
}

// hasDescriptorSpaceLocked reports whether the owner's remaining descriptor budget exceeds bytes.
func (x *Exchange) hasDescriptorSpaceLocked(key ownerKey, bytes int) bool {
	return x.freeDescriptorBytes == nil || x.freeDescriptorBytes(key.Value()) > bytes && x.files.unused <= maxUnusedFiles
}

// receiveFiles stores the requested files, and accepts the records that are now complete. s is the stream that
// delivered the files, or nil for a Fetch response. It returns the total size of unsolicited files.
func (x *Exchange) receiveFiles(files []*peerv1.File, s *syncClient) (unrequested int) {
	for _, f := range files {
		if !x.receiveFile(f.GetContent(), s) {
			x.metrics.reject(notRequested)
			unrequested += len(f.GetContent())
		}
	}
	return unrequested
}

func (x *Exchange) receiveFile(content []byte, s *syncClient) (requested bool) {
	hash, shared := fileHash(sha256.Sum256(content)), unique.Make(string(content))
	x.mu.Lock()
	defer x.mu.Unlock()
	if s != nil {
		_, requested = s.requestedFiles[hash]
	}
	for _, key := range x.missingFiles[hash] {
		p, ok := x.withoutFiles[key]
		if !ok || !slices.Contains(p.record.allFiles, hash) {
			continue
		}
		requested = true
		x.files.put(hash, shared)
		p.bytes += len(content)
		x.withoutFiles[key] = p
		if len(x.files.missing(p.record.allFiles)) == 0 || !x.hasDescriptorSpaceLocked(key, p.bytes) {
			x.acceptWithoutFilesLocked(key)
		}
	}
	x.missingFiles = deleteAndShrink(x.missingFiles, hash)
	return requested
}

// acceptWithoutFilesLocked accepts an owner's pending record with the files received so far.
func (x *Exchange) acceptWithoutFilesLocked(key ownerKey) {
	p := x.withoutFiles[key]
	x.withoutFiles = deleteAndShrink(x.withoutFiles, key)
	if reason := x.acceptLocked(p.record, p.from, false); reason != accepted {
		x.metrics.reject(reason)
	}
	for _, h := range p.record.allFiles {
		if !x.files.isUnused(h) {
			continue
		}
		isNeeded := false
		for _, other := range x.withoutFiles {
			isNeeded = isNeeded || slices.Contains(other.record.allFiles, h)
		}
		if !isNeeded {
			x.files.removeIfUnused(h)
		}
	}
}

// expirePending drops records whose pod or key never appeared, and accepts records whose files timed out.
func (x *Exchange) expirePending(now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.notYetValid, func(_ ownerKey, p pendingRecord) bool { return now.Sub(p.at) > notYetValidTime })
	for key, p := range x.withoutFiles {
		if now.Sub(p.at) > filesTimeout {
			x.metrics.reject(filesMissing)
			x.acceptWithoutFilesLocked(key)
		}
	}
}

func (x *Exchange) removeUnusedFiles() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.withoutFiles) == 0 {
		clear(x.missingFiles)
		x.files.removeUnused()
	}
}

// reviewQueued reviews the queued owners, whose responsible agent may have changed.
func (x *Exchange) reviewQueued() {
	x.mu.Lock()
	queue := x.reviewQueue
	if len(queue) > 0 {
		x.reviewQueue = map[ownerKey]struct{}{}
	}
	x.mu.Unlock()
	for key := range queue {
		x.review(key)
		x.collector.Consider(key.Value())
	}
}

// review reconciles an owner's records with the directory. It accepts a record that has become valid, signs the local
// result, or starts waiting for a peer's record.
func (x *Exchange) review(key ownerKey) {
	x.mu.Lock()
	err := x.reviewLocked(key)
	x.mu.Unlock()
	x.logSignError(key, err)
}

func (x *Exchange) logSignError(key ownerKey, err error) {
	if err != nil {
		x.log.Warn("failed to sign a discovery result for other agents", "owner", key.Value().String(), "error", err)
	}
}

// reviewLocked implements review. Pass the error to logSignError after releasing the lock.
func (x *Exchange) reviewLocked(key ownerKey) (err error) {
	hosts, exists := x.dir.CollectableNodes(key.Value())
	if p, ok := x.notYetValid[key]; ok {
		delete(x.notYetValid, key)
		// A record that is still invalid keeps its original expiry.
		if len(hosts) == 0 && exists || len(hosts) > 0 && x.acceptLocked(p.record, p.from, true).isTemporary() {
			x.notYetValid[key] = p
		}
	}
	if len(hosts) == 0 {
		x.removeRecordLocked(key)
		delete(x.withoutFiles, key)
		delete(x.hosted, key)
		x.removePendingLocked(key)
		return nil
	}
	result := x.dir.CollectResult(key.Value())
	if !slices.Contains(hosts, x.node) {
		delete(x.hosted, key)
	} else {
		if x.hosted[key] == nil {
			x.hosted[key] = &hostedOwner{}
		}
		err = x.signLocked(key, result, hosts)
	}
	x.updatePendingLocked(key, result, hosts)
	return err
}

// storeRecordLocked replaces the record of an owner, and forwards the new one.
func (x *Exchange) storeRecordLocked(r *Record, from string) {
	var buffer [8]fileHash
	files := x.files.hashesOf(x.dir.CollectResult(r.key.Value()).Info, buffer[:]) // the files that the directory keeps
	x.files.retain(files)
	x.removeRecordLocked(r.key)
	x.records[r.key] = r
	if !slices.Equal(files, r.allFiles) {
		x.keptFiles[r.key] = append([]fileHash(nil), files...)
	}
	x.sums[r.bucket] += r.id
	if len(x.recent) >= maxRecent {
		x.recent = slices.Delete(x.recent, 0, maxRecent/2)
		x.recentOffset += maxRecent / 2
	}
	x.recent = append(x.recent, receivedRecord{r, from})
	if from != "" {
		x.metrics.accepted.Inc()
	}
	x.notifyLocked()
}

func (x *Exchange) removeRecordLocked(key ownerKey) {
	if r := x.records[key]; r != nil {
		delete(x.records, key)
		x.sums[r.bucket] -= r.id
		files, ok := x.keptFiles[key]
		if !ok {
			files = r.allFiles
		}
		x.files.release(files)
		delete(x.keptFiles, key)
	}
}

// deleteAndShrink deletes a key and returns the map. It returns a new map after the last key, because an emptied map
// keeps its memory.
func deleteAndShrink[K comparable, V any](m map[K]V, key K) map[K]V {
	delete(m, key)
	if len(m) == 0 {
		return map[K]V{}
	}
	return m
}

func bucketOf(key nodecache.OwnerKey) int { return int(hashOfOwner(key) % bucketCount) }

// signLocked signs a record for an owner with a pod on this node. It does so if this agent collected something new, or
// if it is responsible and there is no valid record. Pass the error to logSignError.
func (x *Exchange) signLocked(key ownerKey, result nodecache.CollectResult, hosts []string) error {
	own, current := x.hosted[key], x.records[key]
	isValid := current != nil && x.isValidLocked(current, hosts)
	if isValid && own.lastInfo == result.Info && result.Info != nil && !own.contested {
		return nil
	}
	inCharge := x.ready && firstNode(key.Value(), hosts, x.isReachableLocked) == x.node
	var st *peerv1.Statement
	switch {
	case result.Info != nil:
		isOwn := result.Info.Origin == nodecache.OriginSelf
		own.lastInfo = result.Info
		if !isOwn && !inCharge {
			return nil
		}
		st = newStatement(key.Value(), x.node, result.Info, x.files)
		if isValid && current.failure == nil {
			isSame := contentHash(st) == contentHash(current.statement())
			if !own.contested && (isSame || !isOwn) {
				return nil
			}
			if !isSame && st.CollectedMs <= current.collected {
				st.CollectedMs = current.collected + 1 // only images or pods have changed
			}
		}
		own.contested = false
	case result.Knowledge == nodecache.Failed:
		f := result.Failure
		if !inCharge || isValid && (current.failure == nil || current.failure.Reason == singleLine(f.Reason) && current.failure.Hung == f.Hung &&
			current.failure.Silent == f.Silent && f.Next.Sub(current.failure.Next) < minFailureChange) {
			return nil
		}
		st = &peerv1.Statement{
			Owner: ownerKeyToProto(key.Value()), Node: x.node, CollectedMs: time.Now().UnixMilli(),
			Failure:     &peerv1.Failure{Reason: singleLine(f.Reason), NextMs: f.Next.UnixMilli(), Hung: f.Hung},
			SilentPorts: numbersToProto(f.Silent.List()),
		}
	default:
		return nil
	}
	st.SignedMs = time.Now().UnixMilli()
	r, err := sign(x.identity, st)
	if err != nil {
		x.metrics.reject(notEncodable)
		return err
	}
	x.metrics.signed.Inc()
	x.storeRecordLocked(r, "")
	return nil
}
