// Package kube keeps the directory up to date with the pods, Services and routes of the
// cluster, by the API server or by files.
//
//	API server ─watch─▶ Cluster ─▶ queue ─▶ worker ─┐
//	                                                ├─▶ Store ─▶ nodecache.Directory
//	files ─────read───▶ File ───────────────────────┘
//
// The [Store] holds a small [Record] of every pod, also of pods that get no calls, and is
// the only one that writes pods into the directory. Services and EndpointSlices pass
// through the Store, and only the directory holds them.
package kube

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/health"
)

// Source writes into a [Store]: a [File] or a [Cluster].
type Source interface {
	// Run writes into the store until ctx ends, and then returns nil. It returns an error
	// only if it could not start. It must be called once.
	Run(ctx context.Context) error
	// Synced is closed when every object of the first list is in the directory.
	Synced() <-chan struct{}
	// Current is closed when the directory is at least as new as the cluster was when the
	// source started. A source that resumed from a checkpoint is synced before that, any
	// other one at the same time.
	Current() <-chan struct{}
	// Status is safe for concurrent use.
	Status() Status
}

var (
	_ Source       = (*File)(nil)
	_ Source       = (*Cluster)(nil)
	_ ObjectReader = (*File)(nil)
	_ ObjectReader = (*Cluster)(nil)
)

// Status is the state of a source.
type Status struct {
	Kind string // "kube" or "file"
	// Synced is set when the first list is applied, and stays.
	Synced bool
	// Since is when the source stopped being up to date: the directory is as it was then.
	// It is zero if the source is up to date.
	Since time.Time
	// StaleSeconds is the time since Since; 0 if the source is up to date.
	StaleSeconds float64
	// Error is why the source is not up to date, in one line; empty if it is.
	Error string
	// Warning is a likely mistake, or what the source costs, in one line; empty if there is
	// none. The source is up to date all the same.
	Warning string
	// Pods is the number of pods, in any state.
	Pods int
	// PodWatch is zero for files.
	PodWatch PodWatch
	// Pending is the number of changes that are received and not yet applied.
	Pending int
	// Routes says in one line whether routes of the Gateway API are read, and in which
	// versions: "on", "on: ..." or "off: ...".
	Routes string
	// RoutesState and PoliciesState are Routes and Policies with a reason code.
	RoutesState, PoliciesState health.State
	// RoutesCurrent is set if Services, HTTPRoutes and GRPCRoutes are all up to date, as far
	// as the cluster has these kinds.
	RoutesCurrent bool
	// Policies says in one line whether AuthorizationPolicies are read: "on: ..." or "off: ...".
	Policies string
	// Ignored is the number of objects of unknown kinds, by kind. Only files have them.
	Ignored map[string]int
}

// PodWatch says how a source gets the pods of other nodes.
type PodWatch struct {
	// Role is all, relay, lean or fallback.
	Role string
	// Relays are the nodes whose agents send pods to this source.
	Relays []string
	// Streams is the number of agents to which this source sends pods.
	Streams int
	// Error says in one line what the role lacks; empty if nothing.
	Error string
}

func (s *Status) setStates(routes, policies health.State) {
	s.RoutesState, s.Routes = routes, routes.String()
	s.PoliciesState, s.Policies = policies, policies.String()
}

// setStale fills Since, StaleSeconds and Error.
func (s *Status) setStale(since time.Time, err string) {
	s.Since, s.Error = since, err
	s.StaleSeconds = max(0, time.Since(since).Seconds())
}

// ObjectReader reads pods and Services with all their fields, which a [Record] does not
// have. Each call reads the files or asks the API server, so it is for explanations. The
// methods are safe for concurrent use.
type ObjectReader interface {
	// Pod returns [ErrNoObject] if there is no such pod.
	Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error)
	// Service returns [ErrNoObject] if there is no such Service.
	Service(ctx context.Context, namespace, name string) (*corev1.Service, error)
	// PodMetadata returns the metadata of at most 500 pods of the namespace.
	PodMetadata(ctx context.Context, namespace string) ([]metav1.PartialObjectMetadata, error)
}

// ErrNoObject is returned for an object that does not exist.
var ErrNoObject = errors.New("no such object")

// maxPodMetadata limits [ObjectReader.PodMetadata].
const maxPodMetadata = 500
