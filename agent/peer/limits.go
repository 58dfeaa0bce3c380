package peer

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/peer/internal/transport"
)

const (
	// version is the protocol version; see the package comment. v0.7.0 withholds records from an agent
	// that sends none.
	version = 1
	// bucketCount is the number of sums in a SyncRequest.
	bucketCount = 1024
)

// Sizes, in bytes.
const (
	maxMessage        = transport.MaxMessage
	targetMessageSize = 256 << 10 // a message is flushed at this size
	maxFile           = 3 << 20   // a port with a larger descriptor file is not linkable
	maxRecord         = 1 << 20   // a port with a larger descriptor file is marked as not linkable
	maxUnusedFiles    = 16 << 20  // files of incomplete records; beyond this, records are accepted without files
)

// Limits per request.
const (
	maxFetch       = 256  // owners
	maxFileRequest = 1024 // files
)

// Delays before this agent may collect. It waits for the initial sync and for stable membership, because agents that
// see different members disagree on who is responsible.
const (
	// firstSyncTimeout begins when this agent sees its key. Peers may see it later, so it outlasts their first backoff.
	firstSyncTimeout = 3 * time.Second
	stableTime       = 2 * time.Second
	maxStableWait    = 10 * time.Second // overall limit for both

	// An owner's set of nodes must also be stable, since its pods become ready one by one.
	hostsStableTime    = time.Second
	maxHostsStableWait = 5 * time.Second
)

// Streams.
const (
	newSyncRate, newSyncBurst = 2, 4             // new streams per second, and burst
	syncTimeout               = 10 * time.Second // per message, until the initial sync is complete
	syncLifetime              = 10 * time.Minute // on average; the next stream's checksums repair any gaps
	pushDelay                 = 200 * time.Millisecond
	maxRecent                 = 8192 // records that a stream may lag behind
)

// Fetches.
const (
	fetchTimeout    = time.Second
	maxFetchWait    = fetchTimeout / 2 // how long the server waits for a pending collection
	fetchRetry      = 3 * time.Second  // after a response that the collection is pending
	fetchBatchDelay = 10 * time.Millisecond

	// Delays before fetching an owner whose record has not arrived. Agents on the owner's nodes go first, one at a
	// time. All others follow, spread over a period proportional to the number of members.
	hostFetchDelay   = 2 * time.Second
	hostFetchStep    = time.Second
	fetchDelay       = 5 * time.Second
	fetchDelaySpread = 10 * time.Millisecond // per member

	// The call history is fetched from every sync source at startup, then from one source per interval.
	firstHistoryInterval = time.Second
	historyInterval      = time.Minute
	historyTimeout       = 10 * time.Second

	// Fetches per second, with and without a waiting caller.
	wantedRate, wantedBurst   = 30. / 60, 30
	overdueRate, overdueBurst = 10. / 60, 10
)

// Backoff after a peer fails. It doubles each time.
const (
	minBackoff             = time.Second
	maxBackoff             = 2 * time.Minute
	minMisbehaviourBackoff = time.Minute // after invalid data
)

// Limits on incoming requests: fetches per second and open streams, in total and per peer.
const (
	serveRate, serveBurst         = 100, 400
	servePeerRate, servePeerBurst = 5, 20
	maxStreams, maxPeerStreams    = 256, 3
)

const (
	notYetValidTime = time.Minute // how long a record waits for its pod or key to appear
	maxNotYetValid  = 4096        // records
	filesTimeout    = 5 * time.Second
	maxClockSkew    = 5 * time.Minute
	tickInterval    = 500 * time.Millisecond
	// minFailureChange is how far the next retry time must move to justify a new failure record. Most backoffs are
	// shorter.
	minFailureChange = 6 * time.Minute
)
