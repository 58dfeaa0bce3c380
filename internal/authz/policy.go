// Package authz implements AuthorizationPolicy, which controls the callers that may use a workload's methods and ports.
//
//	AuthorizationPolicy ─Decode─▶ Policy ─▶ Set ─For─▶ Rules ─▶ sidecar RBAC filter; Decide, for explanations
//	        ▲
//	        └─ Propose ◀─ Report ◀─ inbound call counters of server sidecars, and the callers' reports
//
// The resource follows GEP-3779 of the Gateway API. Its schema is in the chart's authorization.yaml.
package authz

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// API group, version and names of the resource.
const (
	Group      = "policy.fingerpost.dev"
	Version    = "v1alpha1"
	APIVersion = Group + "/" + Version
	Kind       = "AuthorizationPolicy"
	Resource   = "authorizationpolicies"
)

// Enumerated field values.
const (
	ActionAllow        = "ALLOW"
	ModeEnforce        = "Enforce"
	ModeShadow         = "Shadow"
	TypeServiceAccount = "ServiceAccount"
	TypeWorkload       = "Workload"
	KindNamespace      = "Namespace" // as a target: all workloads of the policy's namespace
	KindRollout        = "Rollout"   // as a target: an Argo Rollout, whose pods have a Deployment as their origin
	Any                = "*"         // wildcard for a method, or for a service account's name and then its namespace
)

// MaxPorts is the maximum number of ports of a rule in the CRD schema.
const MaxPorts = 128

// Policy is an AuthorizationPolicy. It must not be modified after it is added to a [Set].
type Policy struct {
	metav1.TypeMeta
	metav1.ObjectMeta `json:"metadata"`
	Spec              Spec `json:"spec"`
	// Err is set if the spec is invalid. An invalid policy has no rules, so it denies all calls.
	Err error `json:"-"`

	created time.Time
}

// Spec specifies which calls to the targets are allowed.
type Spec struct {
	TargetRefs []Target   `json:"targetRefs"`
	Action     string     `json:"action"`
	Mode       string     `json:"mode"`
	Rules      []Rule     `json:"rules,omitempty"`
	HTTPRules  []HTTPRule `json:"httpRules,omitempty"`
}

// Target is a workload in the policy's namespace, or the whole namespace.
type Target struct {
	Group string `json:"group,omitempty"` // ignored: cached pods do not record their owner's group
	Kind  string `json:"kind"`
	Name  string `json:"name,omitempty"`
}

// Rule allows calls from any of its sources to any of its gRPC services, on any of its ports.
type Rule struct {
	Name    string   `json:"name"`
	Sources []Source `json:"sources"`
	// Ports are ports of the pod. nil selects all ports for requests, but only gRPC ports for tunnels.
	Ports []int32 `json:"ports,omitempty"`
	// GRPC is nil to allow all calls, including non-gRPC requests and tunnels.
	GRPC []GRPCService `json:"grpc,omitempty"`
	// AllCalls confirms that GRPC is omitted on purpose. It is nil or true, and affects no decision.
	AllCalls *bool `json:"allCalls,omitempty"`
	// HTTP is set only by [Policy.AllRules], for a rule that stands for an [HTTPRule].
	HTTP *Requests `json:"-"`
}

// Source selects callers. Only the field that Type names is set.
type Source struct {
	Type           string     `json:"type"`
	ServiceAccount *Reference `json:"serviceAccount,omitempty"`
	Workload       *Reference `json:"workload,omitempty"`
}

// Reference names a service account or a workload. [Decode] fills in the namespace of the policy.
type Reference struct {
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// GRPCService selects methods of a gRPC service.
type GRPCService struct {
	Service string   `json:"service"`
	Methods []string `json:"methods,omitempty"`
}

// AllowsAllMethods reports whether Methods has the wildcard or is omitted.
func (s GRPCService) AllowsAllMethods() bool {
	return s.Methods == nil || slices.Contains(s.Methods, Any)
}

// New returns a policy without rules.
func New(namespace, name, mode string, targets ...Target) *Policy {
	return &Policy{
		TypeMeta:   metav1.TypeMeta{APIVersion: APIVersion, Kind: Kind},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec:       Spec{TargetRefs: targets, Action: ActionAllow, Mode: mode},
	}
}

// Key returns the policy's namespace and name.
func (p *Policy) Key() nodecache.Name { return nodecache.Name{Namespace: p.Namespace, Name: p.Name} }

// AllRules returns the policy's rules, followed by its HTTP rules. The caller must not modify them.
func (p *Policy) AllRules() []Rule {
	all := slices.Clip(p.Spec.Rules)
	for i, r := range p.Spec.HTTPRules {
		all = append(all, Rule{Name: httpRulePrefix + r.Name, Sources: r.Sources, Ports: r.Ports, HTTP: &p.Spec.HTTPRules[i].Requests})
	}
	return all
}

// Decode parses a policy from JSON. It returns an error only if the metadata is invalid. If the spec is invalid, the
// policy has Err set and denies all calls to its targets, or to the whole namespace if the targets are invalid too.
func Decode(data []byte) (*Policy, error) {
	var object struct {
		APIVersion string
		Metadata   metav1.ObjectMeta
		Spec       json.RawMessage
	}
	if err := json.Unmarshal(data, &object); err != nil {
		return nil, fmt.Errorf("invalid %s: %w", Kind, err)
	}
	m := &object.Metadata
	p := New(cmp.Or(m.Namespace, metav1.NamespaceDefault), m.Name, ModeEnforce)
	p.UID, p.ResourceVersion, p.created = m.UID, m.ResourceVersion, m.CreationTimestamp.Time
	if end, ok := m.Annotations[metav1.InitialEventsAnnotationKey]; ok {
		p.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: end}
	}
	if p.Err = p.readSpec(object.Spec); p.Err == nil && object.APIVersion != APIVersion {
		p.Err = fmt.Errorf("unsupported apiVersion %q: must be %s", object.APIVersion, APIVersion)
	}
	if p.Err != nil {
		p.Spec.Rules = nil
		p.Spec.HTTPRules = nil
		if checkTargets(p.Spec.TargetRefs) != nil {
			p.Spec.TargetRefs = []Target{{Kind: KindNamespace}}
		}
		if p.Spec.Mode != ModeShadow {
			p.Spec.Mode = ModeEnforce
		}
	}
	return p, nil
}

// StorageCharge returns the policy's claim on its namespace's budget for stored policies.
func (p *Policy) StorageCharge() budget.Charge {
	return budget.Charge{Namespace: p.Namespace, Kind: Kind, Name: p.Name, Created: p.created, Bytes: budget.SizeOf(p.Spec)}
}

// Refuse returns a small, invalid copy of the policy. It denies all calls to the policy's targets or, if there are many,
// to the whole namespace.
func (p *Policy) Refuse(reason string) *Policy {
	const manyTargets = 16
	out := *p
	out.Spec.Rules = nil
	out.Spec.HTTPRules = nil
	out.Err = errors.New(reason)
	if len(p.Spec.TargetRefs) > manyTargets {
		out.Spec.TargetRefs = []Target{{Kind: KindNamespace}}
	}
	return &out
}

// Name patterns from the CRD schema. They are checked here because no API server validates policies from files.
var (
	kindSyntax      = regexp.MustCompile(`^[A-Z][A-Za-z0-9]{0,62}$`)
	nameSyntax      = regexp.MustCompile(`^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$`)
	namespaceSyntax = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)
	serviceSyntax   = regexp.MustCompile(`^\w+(\.\w+)*$`)
	methodSyntax    = regexp.MustCompile(`^\w+$`)
)

func (p *Policy) readSpec(data []byte) error {
	if len(data) == 0 {
		return errors.New("spec is required")
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields() // a misspelled field, or a field of a later release, may be meant to restrict a rule
	s := &p.Spec
	switch err := decoder.Decode(s); {
	case err != nil:
		for _, field := range manifest.CheckFields(data, s, "spec") {
			if field.Unknown {
				return errors.New(field.String())
			}
		}
		return err
	case s.Action != ActionAllow:
		return fmt.Errorf("invalid action %q: must be %s", s.Action, ActionAllow)
	case s.Mode != ModeEnforce && s.Mode != ModeShadow:
		return fmt.Errorf("invalid mode %q: must be %s or %s", s.Mode, ModeEnforce, ModeShadow)
	}
	if err := checkNulls(data); err != nil {
		return err
	}
	for i, r := range s.Rules {
		if !nameSyntax.MatchString(r.Name) || slices.ContainsFunc(s.Rules[:i], func(other Rule) bool { return other.Name == r.Name }) {
			return fmt.Errorf("rule %d must have a unique name that consists of lowercase letters, digits, dots and dashes", i+1)
		}
		if r.AllCalls != nil && (!*r.AllCalls || r.GRPC != nil) {
			return fmt.Errorf("rule %s: allCalls must be true, and cannot be combined with grpc", r.Name)
		}
		if err := cmp.Or(completeSources(r.Sources, p.Namespace), checkPorts(r.Ports), checkServices(r.GRPC)); err != nil {
			return fmt.Errorf("rule %s: %w", r.Name, err)
		}
	}
	for i, r := range s.HTTPRules {
		if !nameSyntax.MatchString(r.Name) || slices.ContainsFunc(s.HTTPRules[:i], func(other HTTPRule) bool { return other.Name == r.Name }) {
			return fmt.Errorf("HTTP rule %d must have a unique name that consists of lowercase letters, digits, dots and dashes", i+1)
		}
		if err := r.check(p.Namespace); err != nil {
			return fmt.Errorf("HTTP rule %s: %w", r.Name, err)
		}
	}
	return checkTargets(s.TargetRefs)
}

// checkNulls rejects a restriction without a value, such as "methods:" in YAML. It decodes like an omitted field, which
// allows everything.
func checkNulls(spec []byte) error {
	for _, field := range manifest.CheckFields(spec, &Spec{}, "spec") {
		isRequired := strings.HasPrefix(field.Path, "spec.httpRules")
		if field.Null && !isRequired && slices.Contains([]string{"ports", "grpc", "methods"}, strings.ToLower(field.Name)) {
			return fmt.Errorf("%s has no value, which would allow all: list an entry", field.Path)
		}
	}
	return nil
}

func checkTargets(targets []Target) error {
	if len(targets) == 0 {
		return errors.New("targetRefs is required")
	}
	for _, t := range targets {
		switch {
		case !kindSyntax.MatchString(t.Kind) || t.Kind == "Service":
			return fmt.Errorf("invalid target kind %q: must be Namespace or a workload kind such as Deployment", t.Kind)
		case t.Kind == KindNamespace && t.Name != "":
			return errors.New("a target of kind Namespace must not have a name: it selects the policy's own namespace")
		case t.Kind != KindNamespace && !nameSyntax.MatchString(t.Name):
			return fmt.Errorf("target %q is not a valid %s name", t.Name, t.Kind)
		}
	}
	return nil
}

// MisspeltTarget describes the first target whose kind is a misspelling of a built-in kind, or returns "". The policy
// stays valid, because any custom resource can own pods.
func (p *Policy) MisspeltTarget() string {
	for i, t := range p.Spec.TargetRefs {
		for _, kind := range []string{KindNamespace, "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Job", KindRollout, kindPod} {
			// One letter is too small a difference for the short kinds: XJob may well exist.
			isMeant := strings.EqualFold(t.Kind, kind) || strings.EqualFold(t.Kind, kind+"s") ||
				len(kind) > len(kindPod) && suggest.IsMisspelt(t.Kind, kind)
			if isMeant && t.Kind != kind {
				return fmt.Sprintf("spec.targetRefs[%d] matches nothing: unknown kind %q; did you mean %s?", i, t.Kind, kind)
			}
		}
	}
	return ""
}

// completeSources validates the sources, and defaults their namespace to the policy's.
func completeSources(sources []Source, namespace string) error {
	if len(sources) == 0 {
		return errors.New("sources is required")
	}
	for _, s := range sources {
		ref := map[string]*Reference{TypeServiceAccount: s.ServiceAccount, TypeWorkload: s.Workload}[s.Type]
		if ref == nil || s.ServiceAccount != nil && s.Workload != nil {
			return errors.New("a source must have either type ServiceAccount and serviceAccount, or type Workload and workload")
		}
		ref.Namespace = cmp.Or(ref.Namespace, namespace)
		isAny := s.Type == TypeServiceAccount && ref.Name == Any
		hasName := isAny || nameSyntax.MatchString(ref.Name)
		hasNamespace := isAny && ref.Namespace == Any || namespaceSyntax.MatchString(ref.Namespace)
		if !hasName || !hasNamespace {
			return fmt.Errorf("%q in namespace %q is not a valid %s name", ref.Name, ref.Namespace, s.Type)
		}
	}
	return nil
}

func checkPorts(ports []int32) error {
	if ports != nil && len(ports) == 0 {
		return errors.New("ports is empty: list a port, or omit the field")
	}
	for _, port := range ports {
		if port < 1 || port > math.MaxUint16 {
			return fmt.Errorf("invalid port %d: must be between 1 and %d", port, math.MaxUint16)
		}
	}
	return nil
}

func checkServices(services []GRPCService) error {
	if services != nil && len(services) == 0 {
		return errors.New("grpc is empty: list a service, or replace the field with allCalls: true")
	}
	for _, s := range services {
		if !serviceSyntax.MatchString(s.Service) {
			return fmt.Errorf("invalid service %q: must have the form package.Service", s.Service)
		}
		if s.Methods != nil && len(s.Methods) == 0 {
			return fmt.Errorf("methods of %s is empty: list a method, or %q for all methods", s.Service, Any)
		}
		for _, m := range s.Methods {
			if m != Any && !methodSyntax.MatchString(m) {
				return fmt.Errorf("invalid method name %q for service %s", m, s.Service)
			}
		}
	}
	return nil
}
