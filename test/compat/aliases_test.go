// Package compat_test proves that released code still compiles where apidiff cannot: apidiff reports every signature
// that names a type of another package whose old name has become an alias. The functions below are never called. They
// use each released field, method and function that involves such a type, with its released name and signature.
//
//nolint:staticcheck,revive // deprecated names and explicit types are the subject of this file
package compat_test

import (
	"context"
	"net/netip"
	"reflect"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/resources/routetable"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

func TestOldAndCurrentNamesAreTheSameType(t *testing.T) {
	for name, pair := range map[string][2]reflect.Type{
		"CollectResult":     {reflect.TypeFor[nodecache.CollectResult](), reflect.TypeFor[nodecache.Learned]()},
		"Dependency":        {reflect.TypeFor[nodecache.Dependency](), reflect.TypeFor[nodecache.Upstream]()},
		"EndpointSlice":     {reflect.TypeFor[nodecache.EndpointSlice](), reflect.TypeFor[nodecache.Slice]()},
		"GRPCPort":          {reflect.TypeFor[nodecache.GRPCPort](), reflect.TypeFor[nodecache.Hint]()},
		"KubeService":       {reflect.TypeFor[nodecache.KubeService](), reflect.TypeFor[nodecache.Front]()},
		"NodeLocation":      {reflect.TypeFor[nodecache.NodeLocation](), reflect.TypeFor[nodecache.Place]()},
		"PodView":           {reflect.TypeFor[nodecache.PodView](), reflect.TypeFor[nodecache.Member]()},
		"SavedCollects":     {reflect.TypeFor[nodecache.SavedCollects](), reflect.TypeFor[nodecache.SavedPast]()},
		"SavedDependencies": {reflect.TypeFor[nodecache.SavedDependencies](), reflect.TypeFor[nodecache.SavedLearned]()},
		"SavedPods":         {reflect.TypeFor[nodecache.SavedPods](), reflect.TypeFor[nodecache.Unit]()},
		"ServicePort":       {reflect.TypeFor[nodecache.ServicePort](), reflect.TypeFor[nodecache.FrontPort]()},
		"ServiceView":       {reflect.TypeFor[nodecache.ServiceView](), reflect.TypeFor[nodecache.FrontView]()},
		"ClusterMode":       {reflect.TypeFor[resources.ClusterMode](), reflect.TypeFor[resources.Form]()},
		"Resolution":        {reflect.TypeFor[resources.Resolution](), reflect.TypeFor[resources.Named]()},
	} {
		if pair[0] != pair[1] || pair[0].Name() != name {
			t.Errorf("%s must be the definition, and the old name its alias: got %v and %v", name, pair[0], pair[1])
		}
	}
}

// agent/collect
func _() {
	var _ func() []nodecache.SavedPast = new(collect.Collector).Past
	var _ []nodecache.SavedPast = new(collect.Options).Past
	var _ func(*nodecache.Info, []nodecache.Member) []nodecache.Member = collect.PodsWithNewImages
	var _ func(*nodecache.Info, []nodecache.Member) []nodecache.Member = collect.Strangers
}

// agent/kube
func _() {
	var _ func(context.Context) (nodecache.Unit, error) = new(kube.Cluster).Checkpoint
	var _ func(nodecache.Unit) bool = new(kube.Cluster).Resume
	var _ func(*corev1.Service) *nodecache.Front = kube.ConvertService
	var _ func(*discoveryv1.EndpointSlice) *nodecache.Slice = kube.ConvertSlice
	var _ func() nodecache.Place = new(kube.Store).Place
	var _ func(*nodecache.Front) = new(kube.Store).UpsertService
	var _ func(*nodecache.Slice) = new(kube.Store).UpsertSlice
	var _ []nodecache.Hint = new(kube.Record).Hints
	var _ []nodecache.Upstream = new(kube.Record).Upstreams
}

// agent/learn
func _() {
	var _ func() []nodecache.SavedLearned = new(learn.Dependencies).Saved
	var _ func([]nodecache.SavedLearned, time.Time) *learn.Dependencies = learn.New
}

// agent/peer
func _() {
	var _ func(nodecache.OwnerKey) nodecache.Learned = peer.Directory(nil).Learned
}

// agent/report
func _() {
	var _ func(nodecache.Name) *nodecache.FrontView = report.ServiceLookup(nil).Front
}

// nodecache
func _() {
	var _ []nodecache.Hint = new(nodecache.Common).Hints
	var _ []nodecache.Upstream = new(nodecache.Common).Upstreams
	var _ func(nodecache.OwnerKey) nodecache.Learned = new(nodecache.Directory).CollectResult
	var _ func(*nodecache.Front) = new(nodecache.Directory).UpsertFront
	var _ func(nodecache.Name) *nodecache.FrontView = new(nodecache.Directory).Front
	var _ func(string) (nodecache.Member, bool) = new(nodecache.Directory).Member
	var _ func(netip.Addr) (nodecache.Member, bool) = new(nodecache.Directory).MemberAt
	var _ func(nodecache.OwnerKey) nodecache.Learned = new(nodecache.Directory).Learned
	var _ func(string) (nodecache.Member, bool) = new(nodecache.Directory).PodView
	var _ func(netip.Addr) (nodecache.Member, bool) = new(nodecache.Directory).PodViewAt
	var _ func(nodecache.Name) *nodecache.FrontView = new(nodecache.Directory).Service
	var _ func(*nodecache.Front) = new(nodecache.Directory).UpsertService
	var _ func(*nodecache.Slice) = new(nodecache.Directory).UpsertSlice
	var _ string = new(nodecache.Front).UID
	var _ string = new(nodecache.Front).Namespace
	var _ string = new(nodecache.Front).Name
	var _ string = new(nodecache.Front).Type
	var _ bool = new(nodecache.Front).Headless
	var _ bool = new(nodecache.Front).Selects
	var _ bool = new(nodecache.Front).NotReady
	var _ bool = new(nodecache.Front).Local
	var _ bool = new(nodecache.Front).ClientIP
	var _ bool = new(nodecache.Front).IPv6
	var _ string = new(nodecache.Front).External
	var _ []netip.Addr = new(nodecache.Front).ClusterIPs
	var _ []nodecache.FrontPort = new(nodecache.Front).Ports
	var _ time.Time = new(nodecache.Front).Created
	var _ []nodecache.Declared = new(nodecache.Front).Declared
	var _ string = new(nodecache.Front).Export
	var _ nodecache.Locality = new(nodecache.Front).Locality
	var _ *nodecache.Policy = new(nodecache.Front).Policy
	var _ time.Duration = new(nodecache.Front).WaitForReady
	var _ string = new(nodecache.Front).Ignored
	var _ func() nodecache.Name = new(nodecache.Front).Key
	var _ func() string = new(nodecache.Front).String
	var _ func(*nodecache.Front) bool = new(nodecache.Front).Equal
	var _ func(*nodecache.Front) int = new(nodecache.Front).Compare
	var _ string = new(nodecache.FrontPort).Name
	var _ string = new(nodecache.FrontPort).AppProtocol
	var _ uint16 = new(nodecache.FrontPort).Port
	var _ func() bool = new(nodecache.FrontPort).GRPC
	var _ func() bool = new(nodecache.FrontPort).IsGRPC
	var _ *nodecache.Front = new(nodecache.FrontView).Front
	var _ []*nodecache.Slice = new(nodecache.FrontView).Slices
	var _ []nodecache.ServiceEndpoint = new(nodecache.FrontView).Endpoints
	var _ func() []nodecache.FrontMember = new(nodecache.FrontView).Members
	var _ uint16 = new(nodecache.Hint).Port
	var _ string = new(nodecache.Hint).Why
	var _ bool = new(nodecache.Hint).Plaintext
	var _ uint64 = new(nodecache.Learned).Generation
	var _ string = new(nodecache.Learned).Namespace
	var _ nodecache.Knowledge = new(nodecache.Learned).Knowledge
	var _ *nodecache.Info = new(nodecache.Learned).Info
	var _ nodecache.Failure = new(nodecache.Learned).Failure
	var _ *nodecache.Pod = new(nodecache.Member).Pod
	var _ bool = new(nodecache.Member).Shadowed
	var _ nodecache.NodeState = new(nodecache.Member).NodeState
	var _ []nodecache.PodEndpoint = new(nodecache.Member).Endpoints
	var _ []*nodecache.ServicePorts = new(nodecache.Member).Behind
	var _ func() []nodecache.Hint = new(nodecache.Member).AllHints
	var _ func(string) string = new(nodecache.Member).WhyNotAsked
	var _ func() string = new(nodecache.Member).Zone
	var _ func() (netip.Addr, nodecache.PodState, *nodecache.PodEndpoint) = new(nodecache.Member).ResolveEndpoint
	var _ func() []nodecache.Hint = new(nodecache.Member).GRPCPorts
	var _ func(uint16) bool = new(nodecache.Member).IsPlaintext
	var _ func() []uint16 = new(nodecache.Member).DialPorts
	var _ func(string) string = new(nodecache.Member).WhyNotCollectable
	var _ []nodecache.Member = new(nodecache.Owner).Pods
	var _ []nodecache.Member = new(nodecache.Owner).Starting
	var _ string = new(nodecache.Place).Zone
	var _ string = new(nodecache.Place).Region
	var _ []string = new(nodecache.Place).Near
	var _ func(nodecache.Place) bool = new(nodecache.Place).Equal
	var _ []nodecache.SavedPast = new(nodecache.Saved).Past
	var _ []nodecache.SavedLearned = new(nodecache.Saved).Learned
	var _ nodecache.Unit = new(nodecache.Saved).Pods
	var _ nodecache.Workload = new(nodecache.SavedLearned).Workload
	var _ map[string]time.Time = new(nodecache.SavedLearned).Names
	var _ nodecache.OwnerKey = new(nodecache.SavedPast).Key
	var _ map[uint16][]time.Time = new(nodecache.SavedPast).Calls
	var _ *nodecache.SavedFailure = new(nodecache.SavedPast).Failure
	var _ time.Time = new(nodecache.SavedPast).Until
	var _ *nodecache.Slice = new(nodecache.ServiceEndpoint).Slice
	var _ nodecache.Member = new(nodecache.ServiceEndpoint).Pod
	var _ *nodecache.Front = new(nodecache.ServicePorts).Front
	var _ []nodecache.Hint = new(nodecache.ServicePorts).Hints
	var _ string = new(nodecache.Slice).UID
	var _ string = new(nodecache.Slice).Namespace
	var _ string = new(nodecache.Slice).Name
	var _ string = new(nodecache.Slice).Service
	var _ []nodecache.EndpointPort = new(nodecache.Slice).Ports
	var _ bool = new(nodecache.Slice).AnyPort
	var _ []nodecache.Endpoint = new(nodecache.Slice).Endpoints
	var _ func() nodecache.Name = new(nodecache.Slice).Key
	var _ func(*nodecache.Slice) bool = new(nodecache.Slice).Equal
	var _ func(*nodecache.Front, nodecache.FrontPort) (uint16, bool) = new(nodecache.Slice).Target
	var _ string = new(nodecache.Unit).Line
	var _ uint64 = new(nodecache.Unit).Version
	var _ []byte = new(nodecache.Unit).Data
	var _ bool = new(nodecache.Unit).Force
	var _ string = new(nodecache.Upstream).Authority
	var _ string = new(nodecache.Upstream).Service
	var _ func() string = new(nodecache.Upstream).String
}

// xds/resources
func _() {
	var _ resources.Form = resources.AllClusters
	var _ resources.Form = resources.AllClustersV1
	var _ resources.Form = resources.Asking
	var _ resources.Form = new(resources.Call).Form
	var _ func(*nodecache.Front, uint16) bool = resources.Callable
	var _ func() resources.Form = new(resources.Client).ClusterMode
	var _ func() resources.Form = new(resources.Client).Form
	var _ func(resources.Services, string, nodecache.Upstream) ([]string, string) = new(resources.Compiler).DependencyClusters
	var _ func(resources.Services, string, []nodecache.Upstream) (xds.Scope, xds.Update) = new(resources.Compiler).AddDependencies
	var _ func(string, []nodecache.Upstream, string) bool = new(resources.Compiler).HasDependencyCluster
	var _ func(string, resources.Form) (xds.Update, error) = new(resources.Compiler).AddNamespace
	var _ func(resources.Services, nodecache.Place) xds.Update = new(resources.Compiler).Relocate
	var _ func(resources.Services, string, []nodecache.Upstream) (xds.Scope, xds.Update) = new(resources.Compiler).Declare
	var _ func(string, []nodecache.Upstream, string) bool = new(resources.Compiler).Declares
	var _ func(string, resources.Form) (xds.Update, error) = new(resources.Compiler).Namespace
	var _ func(resources.Services, string, nodecache.Upstream) ([]string, string) = new(resources.Compiler).Upstream
	var _ func(resources.Services, string, string, string) resources.Named = new(resources.Compiler).Resolve
	var _ func() bool = new(resources.Form).OnDemand
	var _ func() string = new(resources.Form).String
	var _ bool = new(resources.Named).ByName
	var _ resources.Answer = new(resources.Named).Answer
	var _ nodecache.Name = new(resources.Named).Service
	var _ uint16 = new(resources.Named).Port
	var _ string = new(resources.Named).Pod
	var _ string = new(resources.Named).Reason
	var _ []resources.TargetEndpointView = new(resources.Named).Members
	var _ bool = new(resources.Named).Refused
	var _ []nodecache.OwnerKey = new(resources.Named).Pending
	var _ string = new(resources.Named).Alias
	var _ bool = new(resources.Named).Known
	var _ bool = new(resources.Named).Rest
	var _ string = new(resources.Named).Silent
	var _ func() bool = new(resources.Named).Ready
	var _ func() string = new(resources.Named).String
	var _ resources.Form = resources.OnDemand
	var _ resources.Form = resources.OnDemandLimited
	var _ func(nodecache.Name) *nodecache.FrontView = resources.Services(nil).Front
	var _ func(string) (nodecache.Member, bool) = resources.Services(nil).Member
	var _ func(netip.Addr) (nodecache.Member, bool) = resources.Services(nil).MemberAt
	var _ resources.Form = resources.ShapeOne
}

// xds/resources/routetable
func _() {
	var _ func(*nodecache.Route, nodecache.Name, nodecache.FrontPort) bool = routetable.Attached
	var _ func(string, nodecache.Name, nodecache.FrontPort, []*nodecache.Route) routetable.Table = routetable.New
}

// xds/unknown
func _() {
	var _ resources.Form = new(unknown.Call).Form
	var _ func(string, string, string) resources.Named = unknown.Knowledge(nil).Resolve
	var _ func(string, string) resources.Form = new(unknown.Options).Form
}
