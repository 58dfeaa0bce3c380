package publish

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
)

const (
	// maxClaimedNamespaces limits the namespaces without a pod on this node that unauthenticated clients name in node.id.
	// [budget.Claimed] limits their route tables and clusters.
	maxClaimedNamespaces = 64
	// refusalTime is for how long the refusal of a client is reported.
	refusalTime = time.Minute

	// namesPerLock is the number of a client's names that are handled before other work gets Publisher.mu.
	namesPerLock = 256
	// referenceBytes is the memory of a stream's reference to a name, without the name.
	referenceBytes = 64
	// unchargedBytes is by how much a stream's names may exceed what its namespace's account has room for.
	unchargedBytes = 64 << 10
)

// inBatches calls f with p.mu held for each batch of a stream's names.
func (p *Publisher) inBatches(names []string, size int, f func(batch []string)) {
	for batch := range slices.Chunk(names, size) {
		p.mu.Lock()
		f(batch)
		p.unlock()
	}
}

// tenant returns the namespace of an authenticated client, or else "".
func (use *namespaceUse) tenant() string {
	if use.isAuthenticated {
		return use.namespace
	}
	return ""
}

func (p *Publisher) addNameLocked(use *namespaceUse, name string) {
	use.names++
	use.peakNames = max(use.peakNames, use.names)
	use.nameBytes += len(name)
	p.references[use.namespace]++
}

func (p *Publisher) removeNameLocked(use *namespaceUse, name string) {
	use.names--
	use.nameBytes -= len(name)
	p.references[use.namespace]--
	if p.references[use.namespace] == 0 {
		delete(p.references, use.namespace)
	}
}

// setPart charges the stream for its names and a part of the requested bytes. It returns the bytes that do not fit.
func (use *namespaceUse) setPart(bytes int) (excess int) {
	use.part = bytes
	return use.holding.SetUpTo(referenceBytes*use.peakNames + use.nameBytes + use.part + use.refusalBytes)
}

// fairPartLocked returns a stream's part of the bytes that its namespace has requested, by its number of names.
func (p *Publisher) fairPartLocked(use *namespaceUse) int {
	requested, references := p.compiler.RequestedBytes(use.namespace), max(p.references[use.namespace], 1)
	return int(int64(requested) * int64(use.names) / int64(references))
}

// Limits returns the state of the limits that the publisher and its compiler enforce.
func (p *Publisher) Limits() budget.Report {
	r := p.compiler.Limits()
	p.mu.Lock()
	defer p.unlock()
	r.AddUsage(budget.Claimed, p.claimedLimit, map[string]int{"": p.claimedBytesLocked()})
	r.Refusals = slices.AppendSeq(r.Refusals, maps.Keys(p.refused))
	return r
}

// rechargeNames divides the requested bytes among the streams again, because resources change in size, and the client
// that has paid for a resource may leave. It refuses the names that have grown too much.
func (p *Publisher) rechargeNames() {
	p.mu.Lock()
	defer p.unlock()
	maps.DeleteFunc(p.refused, func(_ budget.Refusal, at time.Time) bool { return time.Since(at) > refusalTime })
	clear(p.swept)
	for _, namespace := range slices.Collect(maps.Keys(p.references)) {
		p.limitGrowthLocked(namespace)
	}
	p.refundLocked()
	for use := range p.uses {
		if excess := use.setPart(p.fairPartLocked(use)); excess > unchargedBytes {
			p.shedLocked(use.sets, nil, excess, use.holding.Room(intake.NewNames))
		}
	}
}

// refundLocked lowers the charges for the names that have been released or have shrunk.
func (p *Publisher) refundLocked() {
	for use := range p.uses {
		use.setPart(min(use.part, p.fairPartLocked(use)))
	}
}

// admitClaimLocked returns a gRPC status error if an unauthenticated client names one namespace too many. Each namespace
// gets its own route tables, which outlive the stream. Publisher.claimed has their bytes, for those without a local pod.
func (p *Publisher) admitClaimLocked(use *namespaceUse) error {
	if _, ok := p.claimed[use.namespace]; ok || use.isAuthenticated {
		return nil
	}
	local := map[string]bool{}
	for _, pod := range p.o.Store.LocalPods(func(*kube.Record) bool { return true }) {
		local[pod.Namespace] = true
	}
	if local[use.namespace] {
		return nil
	}
	maps.DeleteFunc(p.claimed, func(namespace string, _ int) bool { return local[namespace] })
	if len(p.claimed) >= maxClaimedNamespaces || p.claimedBytesLocked() >= p.claimedLimit {
		p.refused[budget.ClientRefusal(budget.Claimed, p.claimedLimit, "")] = time.Now()
		return status.Errorf(codes.ResourceExhausted, "namespace %s has no pod on this node, and unauthenticated clients "+
			"have reached the limit of %d such namespaces or %d MiB (%s); fix node.id in the bootstrap",
			use.namespace, maxClaimedNamespaces, p.claimedLimit>>20, budget.ProblemCode)
	}
	p.claimed[use.namespace] = 0
	return nil
}

func (p *Publisher) claimedBytesLocked() (bytes int) {
	for _, n := range p.claimed {
		bytes += n
	}
	return bytes
}

// sizeOf estimates the memory of the resources that an update adds.
func sizeOf(u xds.Update) (bytes int) {
	const resourceBytes = 1 << 10
	for _, r := range u.Set {
		bytes += resourceBytes + len(r.Delta)
	}
	return bytes
}
