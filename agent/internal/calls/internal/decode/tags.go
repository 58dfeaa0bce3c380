package decode

import (
	"net/http"
	"net/netip"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// Tags are the tags of a counter or histogram.
type Tags struct {
	IsHTTP, IsOpen                    bool // of [callstats.StatHTTP] and [callstats.StatOpenCalls]
	Cluster, Path, Code, Flags, Owner string
	// Original is empty unless the calls went to their original destination, because the agent was unavailable. It is
	// then [callstats.CallTag.Original] and the original cluster.
	Original string
	// isFallbackEndpoint is set for [callstats.FallbackOwner]. Owner is then empty, as for any endpoint without a pod.
	isFallbackEndpoint bool
}

// ParseTags parses the labels of the statistic with the name.
func ParseTags(labels []*dto.LabelPair, name string) Tags {
	t := Tags{IsHTTP: name == callstats.StatHTTP, IsOpen: name == callstats.StatOpenCalls}
	for _, l := range labels {
		if l.GetName() == callstats.TagCall && len(l.GetValue()) <= MaxTag {
			c := callstats.ParseCallTag(l.GetValue())
			t.Cluster, t.Path, t.Code, t.Flags, t.Owner = c.Cluster, c.Path, c.Code, callstats.KnownFlags(c.Flags), c.Owner
			if to, err := netip.ParseAddrPort(c.Original); err == nil {
				t.Cluster, t.Original = FallbackCluster(to.Addr()), c.Original+c.Cluster
			}
		}
	}
	if t.Owner == callstats.FallbackOwner {
		t.Owner = ""
		t.isFallbackEndpoint = true
	}
	code, json := strings.CutPrefix(t.Code, "HTTP ")
	// With a response tag, "HTTP 0" must stay: without it, the counter would have the same id as one of gRPC-Web.
	if _, hasResponse := callstats.ParseResponseTag(t.Path); (t.IsHTTP || json) && !hasResponse && (len(code) != 3 || strings.Trim(code, "0123456789") != "") {
		t.Code = ""
	}
	return t
}

// CounterID identifies the counter within its sidecar. It is stable across agent restarts.
func (t *Tags) CounterID() uint64 {
	kind := "grpc"
	if t.IsHTTP {
		kind = "http"
	} else if t.IsOpen {
		kind = "open"
	}
	owner := t.Owner
	if t.isFallbackEndpoint {
		owner = callstats.FallbackOwner // the ID is stored, so another value would count the calls again
	}
	return Hash(kind+t.Original, t.Cluster, t.Path, t.Code, owner, t.Flags)
}

// IsFallback reports whether the sidecar left the choice of a pod to the ClusterIP.
func (t *Tags) IsFallback() bool { return t.isFallbackEndpoint || t.Original != "" }

// MethodID identifies a method of a revision.
func (t *Tags) MethodID() uint64 { return Hash(t.OwnerName(), WithoutQuery(t.Path)) }

// OwnerName returns the NAMESPACE/NAME of the callee's owner, or "" if the calls were not sent to a known pod.
func (t *Tags) OwnerName() string { return strings.TrimSuffix(t.Owner, callstats.EncryptedSuffix) }

// IsAnswered reports whether a server handled the counter's calls, which proves that the method exists.
// DEADLINE_EXCEEDED proves nothing, because with mTLS it may come from the server's sidecar, which leaves no flag.
func (t *Tags) IsAnswered() bool {
	if t.IsHTTP || t.IsOpen || t.Owner == "" || t.Flags != "" {
		return false
	}
	e := t.ending()
	if e.flags == callstats.RateLimited {
		return false
	}
	if status := e.status(); e.grpcStatus != "" {
		return status != callstats.StatusUnimplemented && status != callstats.StatusDeadlineExceeded
	}
	return e.httpStatus == http.StatusOK
}

// FallbackCluster returns the cluster to which the fallback calls for a redirect address are attributed.
func FallbackCluster(number netip.Addr) string { return clustername.ForRedirected(number, "").Name }

// Outcome returns the outcome of a counter's calls.
func (t *Tags) Outcome() Outcome {
	e := t.ending()
	return e.outcome()
}
