package annotations

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Value is the value of an annotation.
type Value struct {
	Text string
	Set  bool // the object has the annotation
}

// Values holds the annotations of one object, indexed like the table of pod annotations. The zero value is empty.
type Values [len(table)]Value

// Set stores an annotation. It ignores annotations that this package does not parse.
func (v *Values) Set(name, text string) {
	if !strings.HasPrefix(name, prefix) {
		return
	}
	if i := indexOf(name); i >= 0 {
		v[i] = Value{text, true}
	}
}

func valuesOf(all map[string]string) *Values {
	var v Values
	for name, text := range all {
		v.Set(name, text)
	}
	return &v
}

func (v *Values) get(name string) (string, bool) {
	a := v[indexOf(name)]
	return a.Text, a.Set
}

// ReadPod sets the fields of c that depend on pod annotations. detected lists the ports that the pod spec marks as
// gRPC. If a port is listed more than once, the [GRPCPort] annotation wins, then the first entry.
func (v *Values) ReadPod(c *nodecache.Common, detected []nodecache.GRPCPort) (collectOff, collectOn bool) {
	var bad ignored
	v.Shorten()
	if text, ok := v.get(GRPCPort); ok {
		c.Hints = parseGRPCPorts(text, &bad)
	}
	c.Hints = append(c.Hints, detected...)
	slices.SortStableFunc(c.Hints, func(a, b nodecache.GRPCPort) int { return int(a.Port) - int(b.Port) })
	c.Hints = slices.Clip(slices.CompactFunc(c.Hints, func(a, b nodecache.GRPCPort) bool { return a.Port == b.Port }))
	if text, ok := v.get(Services); ok {
		var err error
		c.Declared, err = parseServices(text, c.Hints)
		bad.add(Services, text, err)
	}
	if text, ok := v.get(Export); ok {
		var errs []error
		c.Export, errs = parseExport(text)
		bad.add(Export, text, errs...)
	}
	if text, ok := v.get(Locality); ok {
		c.Locality = parseLocality(text, &bad)
	}
	if text, ok := v.get(Upstreams); ok {
		c.Upstreams = parseDependencies(text, &bad)
	}
	c.PlaintextPorts, c.ExcludedPorts = v.ports(PlaintextPorts, &bad), v.ports(ExcludePorts, &bad)
	before := len(bad)
	c.IdentityPorts = v.ports(IdentityPorts, &bad)
	if c.InvalidIdentityPorts = len(bad) > before; c.InvalidIdentityPorts {
		bad = append(bad, "annotation "+IdentityPorts+": the pod accepts no tunnels on any port until the value is valid")
	}
	if text, ok := v.get(RateLimits); ok {
		c.RateLimits = parseRateLimits(text, c.Namespace, &bad)
	}
	switch text, ok := v.get(Collect); {
	case text == "false":
		collectOff = true
	case text == "true":
		collectOn = true
	case ok:
		bad.add(Collect, text, errNotBool)
	}
	c.Policy = v.policy(&bad)
	c.Ignored = bad
	return collectOff, collectOn
}

// ports returns the sorted ports that an annotation lists.
func (v *Values) ports(name string, bad *ignored) []uint16 {
	text, _ := v.get(name)
	if text = strings.Trim(text, ", \t\r\n"); text == "" { // templates leave empty values and trailing commas
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(parsePorts(name, text, bad))))
}

// ReadService sets the fields of s that depend on Service annotations. Except for [WaitForReady] and
// [BalanceHeadless], they apply only if the Service's endpoints are not pods. It returns a message for each label and
// annotation that has no effect.
func ReadService(s *nodecache.KubeService, in *corev1.Service) []string {
	// A label that is also in the selector is a copy of the pods' label, as kustomize and kubectl expose write it.
	bad := ignored(checkKeys(OnService, &in.ObjectMeta, &metav1.ObjectMeta{Labels: in.Spec.Selector}))
	if n := tcpPortCount(in); n > MaxServicePorts {
		bad = append(bad, fmt.Sprintf("only %d of the Service's %d TCP ports are load-balanced, first those marked as gRPC: "+
			"move the others to another Service", MaxServicePorts, n))
	}
	if in.Annotations[BalanceHeadless] == "true" {
		err := checkHeadless(in)
		s.BalancesPods = err == nil
		bad.add(BalanceHeadless, "true", err)
	}
	v := valuesOf(in.Annotations)
	v.Shorten()
	if text, ok := v.get(WaitForReady); ok {
		var err error
		s.WaitForReady, err = parseWait(text)
		bad.add(WaitForReady, text, err)
		v[indexOf(WaitForReady)] = Value{}
	}
	if text, ok := v.get(Services); ok {
		var err error
		s.Declared, err = servicesOf(s, text)
		bad.add(Services, text, err)
		v[indexOf(Services)] = Value{}
	}
	if s.Declared == nil {
		why := errNoServices
		if s.Selects && s.External == "" {
			why = errServicesOfPods
		}
		for _, k := range Keys {
			if i := indexOf(k.Name); k.On == OnPod|OnService && v[i].Set {
				bad.add(k.Name, v[i].Text, why)
			}
		}
		return bad
	}
	if text, ok := v.get(Locality); ok {
		s.Locality = parseLocality(text, &bad)
	}
	if text, ok := v.get(Export); ok {
		var errs []error
		s.Export, errs = parseExport(text)
		bad.add(Export, text, errs...)
	}
	s.Policy = v.policy(&bad)
	return bad
}

// checkHeadless returns why a Service cannot have [BalanceHeadless].
func checkHeadless(s *corev1.Service) error {
	isGRPC := func(p corev1.ServicePort) bool {
		port := nodecache.ServicePort{Name: p.Name, AppProtocol: ptr.Deref(p.AppProtocol, "")}
		return (p.Protocol == "" || p.Protocol == corev1.ProtocolTCP) && port.IsGRPC() && !port.DeclaresOtherProtocol()
	}
	switch {
	case s.Spec.ClusterIP != corev1.ClusterIPNone && !slices.Contains(s.Spec.ClusterIPs, corev1.ClusterIPNone):
		return errors.New("it applies only to headless Services (clusterIP: None), so remove it")
	case len(s.Spec.Selector) == 0:
		return errors.New("the Service has no selector")
	case !slices.ContainsFunc(s.Spec.Ports, isGRPC):
		return errors.New(`no port is marked as gRPC: name it "grpc" or "grpc-*", or set its appProtocol to "grpc"`)
	}
	return nil
}

func tcpPortCount(s *corev1.Service) (n int) {
	for _, p := range s.Spec.Ports {
		if p.Protocol == "" || p.Protocol == corev1.ProtocolTCP {
			n++
		}
	}
	return n
}

// policy returns the traffic policy, or nil if no annotation sets any of its fields.
func (v *Values) policy(bad *ignored) *nodecache.Policy {
	var p nodecache.Policy
	for i, a := range table {
		if a.setPolicy != nil && v[i].Set {
			bad.add(a.name, v[i].Text, a.setPolicy(&p, strings.TrimSpace(v[i].Text)))
		}
	}
	if text, _ := v.get(SlowStart); p.SlowStart != 0 && p.HashKey != "" {
		bad.add(SlowStart, text, errSlowStartWithHash)
	}
	if err := hedgingConflict(&p); err != nil {
		text, _ := v.get(HedgeDelay)
		bad.add(HedgeDelay, text, err)
		p.HedgeDelay = 0 // it would also change outlier detection and retries
	}
	if p == (nodecache.Policy{}) {
		return nil
	}
	return &p
}

// Concurrency sets the number of the sidecar's worker threads.
const Concurrency = prefix + "sidecar-concurrency"

// ConcurrencyForm matches the valid values of [Concurrency]. Each worker opens its own access log streams, and the agent
// limits those per pod.
var ConcurrencyForm = regexp.MustCompile(`^([1-9]|[1-5][0-9]|6[0-4])$`)

// Messages about a value that does not match [ConcurrencyForm].
const (
	MustBeConcurrency  = "must be an integer between 1 and 64"
	IgnoredConcurrency = "invalid annotation " + Concurrency + " has no effect: " + MustBeConcurrency
)
