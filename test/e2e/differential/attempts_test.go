//go:build integration

package differential_test

import (
	"net"
	"slices"
	"sync"
)

// attempt is the arrival of a call at a pod.
type attempt struct {
	pod          *pod
	viaKubeProxy bool
	from         string // the connection's address
}

func (a attempt) String() string {
	if a.viaKubeProxy {
		return a.pod.name + " via kube-proxy"
	}
	return a.pod.name
}

// attemptLog records what the pods of a history received.
type attemptLog struct {
	mu     sync.Mutex
	byCall [][]attempt
}

// newCall returns the ID for a call.
func (l *attemptLog) newCall() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byCall = append(l.byCall, nil)
	return uint64(len(l.byCall) - 1)
}

// add records an attempt that arrived at a local address, and returns its number, starting at 1.
func (l *attemptLog) add(id uint64, p *pod, local, remote net.Addr) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byCall[id] = append(l.byCall[id], attempt{p, local.(*net.TCPAddr).Port == kubeProxyPort, remote.String()})
	return len(l.byCall[id])
}

func (l *attemptLog) of(id uint64) []attempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.byCall[id])
}
