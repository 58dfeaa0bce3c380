//go:build linux

package explain

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// observedCause is the cause of the call in [adminapi.ObservedParam]. It is empty if the cause is unknown.
type observedCause struct {
	Cause phrase `json:"cause"`
	Do    phrase `json:"do"`
}

// parseObserved returns the call in [adminapi.ObservedParam], or nil.
func parseObserved(form url.Values) (observed *callstats.Call, err error) {
	if text := form.Get(adminapi.ObservedParam); text != "" && json.Unmarshal([]byte(text), &observed) != nil {
		return nil, errorf("invalid parameter %s: must be a call in JSON", plain(adminapi.ObservedParam))
	}
	return observed, nil
}

// addObserved sets [Call.Observed] if the request has a call.
func (c *call) addObserved() {
	if c.observed == nil || c.Code == "" {
		return
	}
	p, _ := c.explainObserved(c.observed)
	if c.Code == codeOK && len(c.faults) == 0 {
		p.advice = unlessFixed(c.observed, p.advice)
	}
	c.Observed = &observedCause{p.cause, p.advice.phrase}
}

// explainObserved returns the cause of a call that a sidecar has reported: a setting that ended it, a predicted fault that
// fits it, or else what the call itself shows. Only in that last case, component is what to check.
func (c *call) explainObserved(o *callstats.Call) (p problem, component string) {
	var suspects []setting
	for _, s := range c.settings {
		switch {
		case !slices.Contains(s.reasons, o.Why().Code):
		case s.isProven:
			return s.problem, ""
		default:
			suspects = append(suspects, s)
		}
	}
	p = c.findFittingFault(o)
	if p.cause == "" {
		cause := o.Diagnose()
		if pods := c.describePodsFailingLike(o); pods != "" {
			cause = o.DiagnoseAt(pods)
		}
		p = problem{relayed(cause.What).quoting(o.Message), do("%s", plain(cause.Fix))}
		component = cause.Component
	}
	if p.cause == "" {
		return problem{}, ""
	}
	for _, s := range suspects {
		p = problem{p.cause + "; " + s.cause, p.advice.and(", or " + s.advice.phrase)}
	}
	return p, component
}

// fault is a predicted failure of some or all calls.
type fault struct {
	result
	isAtEndpoint bool // otherwise the calls get no endpoint
	isDoubt      bool // the port is probably wrong, but no connection is known to have failed
}

// findFittingFault returns the first predicted failure that can have ended a call. The prediction lacks the call's
// headers, and the configuration may have changed since, so it must not contradict the call.
func (c *call) findFittingFault(o *callstats.Call) problem {
	isHealthy := c.Code == codeOK && len(c.faults) == 0 && c.otherProtocol.cause == ""
	if isHealthy || !o.Failed() {
		return problem{}
	}
	reachedEndpoint := c.hasEndpoint(o)
	if c.otherProtocol.cause != "" && (!reachedEndpoint || o.Why().Code != "" || o.Status == codeUnavailable) {
		return c.otherProtocol
	}
	for _, f := range c.faults {
		if !c.fits(&f, o, reachedEndpoint) {
			continue
		}
		if c.rule != "" {
			f.cause += "; the call matches " + c.rule
		}
		return f.problem
	}
	switch {
	case c.Code == codeOK || len(c.faults) > 0 || reachedEndpoint:
		return problem{}
	case c.Do.isOptional && c.rule != "": // as for a redirect
		return problem{c.Cause, do("correct %s", c.rule)}
	}
	return problem{c.Cause, c.Do}
}

// hasEndpoint reports whether a call was sent to an endpoint. The ClusterIP fallback is none.
func (c *call) hasEndpoint(o *callstats.Call) bool {
	to, err := netip.ParseAddrPort(o.Address)
	if err != nil {
		return false
	}
	_, isClusterIP := c.Directory.ServiceAt(to.Addr())
	return !isClusterIP
}

func (c *call) fits(f *fault, o *callstats.Call, reachedEndpoint bool) bool {
	switch reason := o.Why().Code; {
	case f.isDoubt:
		return reason == callstats.ReasonConnectionRefused || reason == callstats.ReasonConnectionFailed
	case !f.isAtEndpoint:
		return !reachedEndpoint
	case f.code != codeUnavailable:
		return f.code == strings.TrimPrefix(o.Status, "HTTP ") && (f.code == codeUnimplemented || o.IsRejected())
	case len(c.clients) == 0, o.IsRejected(): // without its sidecar, the caller's mTLS mode is unknown
		return false
	default: // the replies of a server's sidecar have no reason
		return reason != "" || o.Status == c.Code
	}
}

// describePodsFailingLike returns a subject such as "all 3 pods" if several endpoints have ended the caller's calls as
// one has ended o. Otherwise it returns "".
func (c *call) describePodsFailingLike(o *callstats.Call) string {
	if c.failures == nil {
		return ""
	}
	counts := map[string]int{} // by address, because the backends of a route can share an endpoint
	most := 0
	for _, ep := range c.Endpoints {
		n := 0
		for _, other := range c.failures.byAddress[ep.Address] {
			isSameCall := other.Caller.Stable() == o.Caller.Stable() && other.Method == o.Method
			if isSameCall && other.Status == o.Status && other.Why() == o.Why() && other.Message == o.Message {
				n++
			}
		}
		counts[ep.Address] = n
		most = max(most, n)
	}
	const maxRatio = 4 // a pod with fewer failures does not share the fault
	failing := 0
	for _, n := range counts {
		if n > 0 && n*maxRatio >= most {
			failing++
		}
	}
	switch {
	case failing < 2:
		return ""
	case failing == len(counts) && failing == 2:
		return "both pods"
	case failing == len(counts):
		return fmt.Sprintf("all %d pods", failing)
	}
	return fmt.Sprintf("%d of %d pods", failing, len(counts))
}

// adviseOnReported returns the next step for a failed call whose prediction is OK, or the zero value.
func (c *call) adviseOnReported(last *callstats.Call) advice {
	p, component := c.explainObserved(last)
	if p.cause == "" {
		return advice{}
	}
	return unlessFixed(last, do("check %s: %s; %s", plain(cmp.Or(component, "the configuration")), p.cause, p.advice))
}

// unlessFixed qualifies the advice if the last failed call is not recent.
func unlessFixed(last *callstats.Call, a advice) advice {
	if quiet := time.Since(last.End()); quiet >= quietPeriod && last.IsFailure() && a.phrase != "" {
		return do("no call has failed for %d seconds, so this may already be fixed; if not, %s", int(quiet.Seconds()), a)
	}
	return a
}

// wasParsed reports whether the caller's sidecar has just handled a failed call like this one.
func (c *call) wasParsed() bool {
	return c.observed != nil || slices.ContainsFunc(c.recentFailedCalls(), func(r callstats.Call) bool {
		return time.Since(r.End()) < reportWindow
	})
}

// recentFailedCalls returns the calling pod's failed calls that match this one, oldest first.
func (c *call) recentFailedCalls() []callstats.Call {
	if c.Reports == nil || c.caller == nil {
		return nil
	}
	recent, _ := c.Reports.Recent(maxLastFailedAge)
	return slices.DeleteFunc(recent, func(r callstats.Call) bool {
		return !r.Failed() || !isPod(&r.Caller, c.caller) || !c.matchesCall(&r) || !c.hasDestinationOf(&r)
	})
}
