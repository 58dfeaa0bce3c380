package findings

import "time"

const (
	// quorum is the number of other nodes that must report a subject.
	quorum = 2
	// maxSigners limits the findings per subject. It leaves room for this node's finding and for a withdrawn one.
	maxSigners = quorum + 2
	// maxFindings limits the table, which the namespaces share.
	maxFindings = 2048
	// New and renewed findings per second and namespace, and their burst.
	namespaceRate, namespaceBurst = 100, maxFindings / 4

	// maxSize limits a signed finding, in bytes. A full batch fits into a peer request.
	maxSize, maxBatch = 5 << 10, 48
)

const (
	renewInterval = 10 * time.Second
	// lifetime counts from a finding's arrival, so it does not depend on the signer's clock.
	lifetime = 25 * time.Second
	// minLifetime is how long a signer waits before it changes or withdraws a finding.
	minLifetime = time.Second
	// withdrawalLifetime lets a withdrawal outlive the copies of its finding that are still in flight.
	withdrawalLifetime = 2 * time.Second
	// propagationTime is the time in which a finding normally reaches all nodes.
	propagationTime = 500 * time.Millisecond
	// maxClockSkew also limits for how long a peer can replay a finding.
	maxClockSkew = time.Minute

	// nodesAge is how long a namespace's list of nodes is used.
	nodesAge     = 5 * time.Second
	tickInterval = 500 * time.Millisecond

	// sendInterval is the pause after a request, during which findings for the same peer accumulate.
	sendInterval = 20 * time.Millisecond
	sendTimeout  = 2 * time.Second
	// How long a peer is skipped after a failed request, and if it does not take part.
	failedBackoff, unimplementedBackoff = 5 * time.Second, time.Minute
)
