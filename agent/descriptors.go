//go:build linux

package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// maxDescriptorQueries limits concurrent queries to pods for uncached descriptors. Each response can be up to 4
	// MiB.
	maxDescriptorQueries = 4
	// descriptorQueryWait is how long a query waits for a free slot.
	descriptorQueryWait = 5 * time.Second
)

var omissions = [...]nodecache.Omission{nodecache.OmittedByPort, nodecache.OmittedByNamespace, nodecache.OmittedByTotal, nodecache.OmittedByPeer}

var errNoPodToQuery = errors.New("no pod is available to query")

// descriptorsState returns the state of the descriptors component.
func (a *Agent) descriptorsState() health.State {
	u := a.directory.DescriptorUsage()
	mebibytes := func(n int) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
	s := fmt.Sprintf("%s of %s cached; limit %s per namespace", mebibytes(u.Bytes), mebibytes(u.Budget.Total), mebibytes(u.Budget.Namespace))
	if u.Namespace != "" {
		s += fmt.Sprintf(" (%s uses %s)", u.Namespace, mebibytes(u.NamespaceBytes))
	}
	s += fmt.Sprintf(" and %s per port", mebibytes(u.Budget.Port))
	for _, why := range omissions {
		if n := u.Omitted[why]; n > 0 {
			s += fmt.Sprintf("; not cached for %s: %s", format.Plural(n, "port"), why)
		}
	}
	return health.On("", s)
}

// queryDescriptors fetches uncached descriptors from one of the owner's pods. It is safe for concurrent use.
func (a *Agent) queryDescriptors(ctx context.Context, o *nodecache.Owner, port uint16, req *reflectionv1.ServerReflectionRequest) (*reflectionv1.ServerReflectionResponse, error) {
	turn, cancel := context.WithTimeout(ctx, descriptorQueryWait)
	defer cancel()
	if err := a.descriptorQueries.Acquire(turn, 1); err != nil {
		return nil, err
	}
	defer a.descriptorQueries.Release(1)
	// A strict pod accepts plaintext only from its own node.
	i := slices.IndexFunc(o.Pods, func(p nodecache.PodView) bool {
		mayQuery := slices.Contains(p.DialPorts(), port) || slices.Contains(p.TentativePorts(), port)
		return p.State == nodecache.Serving && p.WhyNotCollectable("") == "" && mayQuery &&
			(p.Node == a.config.nodeName() || !p.RefusesPlaintext(port))
	})
	if i < 0 {
		return nil, errNoPodToQuery
	}
	return collect.SendRequest(ctx, netip.AddrPortFrom(o.Pods[i].Addr, port), collect.Budget{}, req)
}
