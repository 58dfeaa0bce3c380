//go:build linux

package explain

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
)

// addRateLimits adds a pod's rate limits in their order of precedence.
func (e *Explainer) addRateLimits(out *Explanation, pod *nodecache.Pod, callers *tlsstatus.CallerCheck) {
	for _, l := range pod.RateLimits {
		out.addOnce(aboutRateLimit, describeRateLimit(pod, l))
		namespace, _, _ := strings.Cut(l.Caller, "/")
		for _, message := range callers.Unmatched(pod.Namespace, l) {
			out.addOnce(aboutRateLimit, about(namespace, message)).as(warning)
		}
	}
	for _, gap := range e.rateLimitGaps(pod) {
		out.addOnce(aboutRateLimit, gap).as(warning)
	}
}

// addRateLimit adds the limit that the called pod, which may be nil, applies to the call.
func (c *call) addRateLimit(r *kube.Record, to netip.AddrPort, isEncrypted bool) {
	if r == nil || len(r.RateLimits) == 0 {
		return
	}
	switch {
	case !isEncrypted || c.caller == nil:
		c.addOnce(aboutRateLimit, "plaintext calls are not limited").as(warning)
	case c.tunnelsTo(to):
		c.addOnce(aboutRateLimit, "tunnels are not limited: if the port serves HTTP, list it in "+annotations.IdentityPorts).
			as(warning)
	default:
		entry, isMatch := c.describeMatchingLimit(&r.Pod)
		c.addOnce(aboutRateLimit, entry)
		if isMatch {
			c.addRateLimitSetting(r, entry)
		}
	}
	for _, gap := range c.rateLimitGaps(&r.Pod) {
		c.addOnce(aboutRateLimit, gap).as(warning)
	}
}

func (c *call) describeMatchingLimit(pod *nodecache.Pod) (text phrase, isMatch bool) {
	caller, method := c.namespace+"/"+c.caller.ServiceAccount, c.transcoded
	path, _, _ := strings.Cut(c.Path, "?")
	if _, _, isMethod := authz.ParsePath(path); isMethod && method == "" {
		method = path[1:]
	}
	if i := slices.IndexFunc(pod.RateLimits, func(l nodecache.RateLimit) bool { return l.Matches(caller, method) }); i >= 0 {
		return describeRateLimit(pod, pod.RateLimits[i]), true
	}
	return phrasef("none: no entry matches this call from service account %s", qualified(caller)), false
}

func describeRateLimit(pod *nodecache.Pod, l nodecache.RateLimit) phrase {
	text := about(pod.Namespace, l.String())
	if l.Calls > 0 {
		text += ", per service account and server pod"
	}
	return text
}

// rateLimitGaps describes how callers can bypass a pod's rate limits.
func (e *Explainer) rateLimitGaps(pod *nodecache.Pod) (gaps []phrase) {
	if len(pod.RateLimits) == 0 {
		return nil
	}
	if view, ok := e.Directory.AnyPodView(pod.UID); ok {
		for _, gap := range tlsstatus.RateLimitGaps(e.Directory, view) {
			gaps = append(gaps, about(pod.Namespace, gap))
		}
	}
	return gaps
}
