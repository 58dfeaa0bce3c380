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

	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

const (
	// lastRenewal is how long before the end of the old CA the new one waits for no agent any more: all certificates
	// of the old CA end with it, and must be renewed before.
	lastRenewal = 5 * time.Minute
	// maxNamed bounds how many nodes a log line names.
	maxNamed = 20
)

// agentKey shortens the UID of an agent's pod, so that all agents of a cluster fit into an annotation.
func agentKey(uid string) string {
	sum := sha256.Sum256([]byte(uid))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// Confirm notes which CAs, as PEM, the sidecars of the agent with the pod UID trust. It reports whether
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

// AwaitedNodes returns the nodes for whose agents a new CA waits, sorted. It is empty during [Options.Delay].
func (s *Authorities) AwaitedNodes() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.awaited
}

// NextSync returns how long [Authorities.Sync] may pause if nothing changes, limit at most.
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

// deadline returns when a pending CA waits for no agent any more.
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

// advance takes the steps of a rotation that are due, in a bundle that is about to be published. It returns the nodes
// whose agents lack the new CA. Confirmations are published only after the delay, so mostly once by each controller:
// every kubelet watches the ConfigMap.
func (s *Authorities) advance(ctx context.Context, b bundle, now time.Time) (lacking []string, err error) {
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
		if lacking, err = s.unconfirmedNodes(ctx, current.Confirmed); err != nil {
			return nil, err
		}
		if len(lacking) > 0 && now.Before(s.deadline(b)) {
			return lacking, nil
		}
		current.Pending, current.Confirmed = false, nil
	}
	for i := 1; i < len(b); i++ {
		if b[i].Stopped.IsZero() {
			b[i].Stopped = now.UTC().Truncate(time.Second)
		}
	}
	return lacking, nil
}

// confirmations returns the keys of the agents that have confirmed a CA to this controller or to another, sorted.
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

// unconfirmedNodes returns the nodes with an agent that is not among the sorted keys. An agent that is not ready counts
// too: its sidecars go on with the CAs that they have.
func (s *Authorities) unconfirmedNodes(ctx context.Context, confirmed []string) ([]string, error) {
	nodes := map[string]bool{}
	err := kubeclient.Each(ctx, s.api, "/api/v1/namespaces/"+s.namespace+"/pods", "", func(pod *agentPod) {
		hasEnded := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if hasEnded || pod.Spec.NodeName == "" || pod.Spec.ServiceAccountName != s.options.AgentAccount {
			return
		}
		if _, found := slices.BinarySearch(confirmed, agentKey(pod.Metadata.UID)); !found {
			nodes[pod.Spec.NodeName] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list the agents, which must have the new CA before it signs: %w", err)
	}
	return slices.Sorted(maps.Keys(nodes)), nil
}

// logRotation logs how a published bundle differs from the one that this controller has.
func (s *Authorities) logRotation(next bundle, lacking []string) {
	last, named := s.lastBundle(), lacking[:min(len(lacking), maxNamed)]
	switch {
	case next[0].Pending:
		if len(lacking) > 0 && !slices.Equal(lacking, s.AwaitedNodes()) {
			s.log.Info("the new CA waits for agents", "count", len(lacking), "nodes", named, "until", s.deadline(next))
		}
	case len(lacking) > 0:
		s.log.Warn("the new CA signs, though agents have not confirmed it; sidecars of their nodes refuse new certificates until these agents reach the controller",
			"count", len(lacking), "nodes", named)
	case len(last) > 0 && last[0].Pending:
		s.log.Info("the new CA signs", "subject", next[0].certificate.Subject.String())
	}
}
