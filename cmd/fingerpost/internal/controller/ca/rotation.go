package ca

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const (
	// lastRenewal is how long before the old CA expires the rotation stops waiting for agents. All certificates expire
	// with their CA and must be renewed before then.
	lastRenewal = 5 * time.Minute
	// maxNamed is the maximum number of nodes listed in a log line.
	maxNamed = 20
)

// agentKey shortens the UID of an agent's pod, so that all agents of a cluster fit into an annotation.
func agentKey(uid string) string {
	sum := sha256.Sum256([]byte(uid))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// Confirm records the PEM bundle that an agent's sidecars trust. uid is the agent's pod UID. It reports whether
// [Authorities.Sync] should run now.
func (s *Authorities) Confirm(uid string, text []byte) (sync bool) {
	b := s.lastBundle()
	if len(b) == 0 || !b[0].Pending || !slices.ContainsFunc(decodePEM(text), b[0].certificate.Equal) {
		return false
	}
	key, name, now := agentKey(uid), fingerprint(b[0].certificate), s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := s.confirmed[key] != name
	s.confirmed[key] = name
	return isNew && !now.Before(b[0].signsFrom(s.options.Delay))
}

// AwaitedNodes returns the sorted nodes whose agents have not confirmed a pending CA. It is empty during
// [Options.Delay].
func (s *Authorities) AwaitedNodes() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.awaited
}

// NextSync returns the time until [Authorities.Sync] is due if nothing changes, capped at limit.
func (s *Authorities) NextSync(limit time.Duration) time.Duration {
	b := s.lastBundle()
	if len(b) == 0 || !b[0].Pending {
		return limit
	}
	next := b[0].signsFrom(s.options.Delay)
	if len(s.AwaitedNodes()) > 0 {
		next = s.deadline(b)
	}
	return min(limit, next.Sub(s.now()))
}

// deadline returns when a pending CA stops waiting for agents.
func (s *Authorities) deadline(b bundle) time.Time {
	previous := b.previous()
	if previous == nil {
		return time.Time{}
	}
	timeout := b[0].signsFrom(s.options.Delay).Add(s.options.AgentTimeout)
	if end := previous.certificate.NotAfter.Add(-lastRenewal); end.Before(timeout) {
		return end
	}
	return timeout
}

// advance applies the rotation steps that are due to a bundle that is about to be published. It returns the nodes whose
// agents lack the new CA. Every kubelet watches the ConfigMap, so confirmations are published only after the delay,
// typically in one write per controller.
func (s *Authorities) advance(ctx context.Context, b bundle, now time.Time) (unconfirmed []string, err error) {
	for i := range b {
		if b[i].Stopped.IsZero() {
			b[i].Lifetime = max(b[i].Lifetime, s.options.PodLifetime)
		}
	}
	current := &b[0]
	if now.Before(current.signsFrom(s.options.Delay)) {
		return nil, nil
	}
	if current.Pending {
		current.Confirmed = s.confirmations(current)
		if unconfirmed, err = s.unconfirmedNodes(ctx, current.Confirmed); err != nil {
			return nil, err
		}
		if len(unconfirmed) > 0 && now.Before(s.deadline(b)) {
			return unconfirmed, nil
		}
		current.Pending, current.Confirmed = false, nil
	}
	for i := 1; i < len(b); i++ {
		if b[i].Stopped.IsZero() {
			b[i].Stopped = now.UTC().Truncate(time.Second)
		}
	}
	return unconfirmed, nil
}

// confirmations returns the sorted keys of the agents that have confirmed a CA to any controller.
func (s *Authorities) confirmations(t *trusted) []string {
	keys, name := slices.Clone(t.Confirmed), fingerprint(t.certificate)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for key, confirmed := range s.confirmed {
		if confirmed == name {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

type agentPod struct {
	Metadata struct{ UID string }
	Spec     struct{ NodeName, ServiceAccountName string }
	Status   struct{ Phase corev1.PodPhase }
}

// unconfirmedNodes returns the nodes with an agent that is not in the sorted list confirmed. Agents that are not ready
// are included, because their sidecars keep using the old CAs.
func (s *Authorities) unconfirmedNodes(ctx context.Context, confirmed []string) ([]string, error) {
	nodes := map[string]bool{}
	err := kubeclient.Each(ctx, s.api, "/api/v1/namespaces/"+s.namespace+"/pods", "", func(pod *agentPod) {
		terminated := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if terminated || pod.Spec.NodeName == "" || pod.Spec.ServiceAccountName != s.options.AgentAccount {
			return
		}
		if _, found := slices.BinarySearch(confirmed, agentKey(pod.Metadata.UID)); !found {
			nodes[pod.Spec.NodeName] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the agents that must confirm the new CA: %w", err)
	}
	return slices.Sorted(maps.Keys(nodes)), nil
}

// logRotation logs the rotation progress between the current bundle and next.
func (s *Authorities) logRotation(next bundle, unconfirmed []string) {
	last, named := s.lastBundle(), unconfirmed[:min(len(unconfirmed), maxNamed)]
	switch {
	case next[0].Pending:
		if len(unconfirmed) > 0 && !slices.Equal(unconfirmed, s.AwaitedNodes()) {
			s.log.Info("waiting for agents to confirm the new CA", "count", len(unconfirmed), "nodes", named, "until", s.deadline(next))
		}
	case len(unconfirmed) > 0:
		s.log.Warn("signing with the new CA before all agents confirmed it; sidecars on their nodes will reject new certificates until those agents reach the controller",
			"count", len(unconfirmed), "nodes", named)
	case len(last) > 0 && last[0].Pending:
		s.log.Info("signing with the new CA", "subject", next[0].certificate.Subject.String())
	}
}
