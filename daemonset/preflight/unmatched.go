package preflight

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// limitNames checks the callers and methods that rate limits name.
type limitNames struct {
	*cluster
	accounts *unmatched.Accounts // nil until a limit names a caller
	err      error               // of listing the accounts
	sampled  map[string]bool     // by owner and annotation
}

// check returns a message for each unknown caller in a pod's limits. Only agents know the methods, so it selects the
// node of one pod per owner for [Report.addUnmatchedMethods].
func (n *limitNames) check(ctx context.Context, p *corev1.Pod) []string {
	if isTerminated(p) {
		return nil
	}
	limits, owner := annotations.ParsePod(p.Namespace, p.Annotations).RateLimits, p.UID
	if ref := namecheck.Controller(p); ref != nil {
		owner = ref.UID
	}
	key := string(owner) + p.Annotations[annotations.RateLimits]
	if !n.sampled[key] && p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil &&
		slices.ContainsFunc(limits, func(l nodecache.RateLimit) bool { return l.Method != "*" }) {
		n.sampled[key], n.limitedNodes = true, append(n.limitedNodes, p.Spec.NodeName)
	}
	if n.accounts == nil && slices.ContainsFunc(limits, func(l nodecache.RateLimit) bool { return l.Caller != "*" }) {
		n.accounts = unmatched.NewAccounts(unmatched.Cluster)
		n.err = kubeclient.EachMetadata(ctx, n.Client, "/api/v1/serviceaccounts", func(a *metav1.PartialObjectMetadata) {
			n.accounts.Add(a.Namespace, a.Name, "")
		})
	}
	if n.accounts == nil || n.err != nil {
		return nil
	}
	return n.accounts.Callers(p.Namespace, limits...)
}

// addUnmatchedMethods queries agents for the methods that pods with rate limits name, but do not serve.
func (r *Report) addUnmatchedMethods(ctx context.Context, client agents.Client, list []agents.Agent) {
	pods := make([][]mtls.PodStatus, len(list))
	var group errgroup.Group
	group.SetLimit(maxConcurrentQueries)
	for i, a := range list {
		if !slices.Contains(r.limitedNodes, a.Node) {
			continue
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.AgentTimeout, agents.Timeout))
			defer cancel()
			body, err := client.Get(ctx, a, adminapi.TLS.Path, nil)
			if err == nil {
				pods[i], err = adminapi.Decode[[]mtls.PodStatus](body)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		r.add(aboutSettings, Unknown, format.OneLine(err), "rate limits for unknown methods may be missing from this report")
	}
	seen := map[[2]string]bool{}
	for _, pod := range slices.Concat(pods...) {
		namespace, _, _ := strings.Cut(pod.Pod, "/")
		for _, text := range pod.UnmatchedMethods {
			if key := [2]string{namespace, text}; r.covers(namespace) && !seen[key] {
				seen[key] = true
				r.add(aboutSettings, Note, "Pod "+pod.Pod+": "+text, "")
			}
		}
	}
}
