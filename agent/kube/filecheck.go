package kube

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	strictjson "sigs.k8s.io/json"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// No API server validates the objects in files, so the source finds the mistakes that kubectl would report.

// knownKind is a kind that the file source reads.
type knownKind struct {
	kind, group, version string
	schema               any
	// isRule is set for kinds that decide where calls go and who may make them. Skipping a field changes their meaning.
	isRule bool
}

func (k *knownKind) apiVersion() string { return strings.TrimPrefix(k.group+"/"+k.version, "/") }

// policySchema leaves the spec to [authz.Decode], so that an invalid policy denies calls.
type policySchema struct {
	metav1.TypeMeta
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     json.RawMessage   `json:"spec"`
	Status   json.RawMessage   `json:"status"`
}

var knownKinds = []knownKind{
	{"Pod", "", "v1", corev1.Pod{}, false},
	{"Namespace", "", "v1", corev1.Namespace{}, false},
	{"Service", "", "v1", corev1.Service{}, false},
	{"Node", "", "v1", corev1.Node{}, false},
	{"EndpointSlice", discoveryv1.GroupName, "v1", discoveryv1.EndpointSlice{}, false},
	{gateway.HTTPRoute, gateway.Group, "v1", gatewayv1.HTTPRoute{}, true},
	{gateway.GRPCRoute, gateway.Group, "v1", gatewayv1.GRPCRoute{}, true},
	{gateway.ReferenceGrant, gateway.Group, "v1", gatewayv1.ReferenceGrant{}, true},
	{authz.Kind, authz.Group, authz.Version, policySchema{}, true},
}

// otherGatewayKinds are the kinds of the Gateway API that configure only gateways.
var otherGatewayKinds = []string{"GatewayClass", "Gateway", "ListenerSet", "BackendTLSPolicy"}

// check returns an error if an object has a misspelled kind or group, or is a route or policy with a misspelled field. It
// records other settings without effect as problems.
func (s *fileState) check(o *manifest.Object) error {
	if slices.Contains(workloadKinds, o.Kind+"."+o.Group()) {
		var w annotations.Workload
		if kjson.Unmarshal(o.JSON, &w) == nil && metav1.GetControllerOf(&w.Metadata) == nil {
			for _, text := range w.Check() {
				s.addProblem(o, text)
			}
		}
		return nil
	}
	i := slices.IndexFunc(knownKinds, func(k knownKind) bool { return isMisspeltKind(o.Kind, k.kind) })
	if i < 0 {
		if isOwnGroup(o.Group()) && !o.WasStored() {
			return fmt.Errorf("%s: unknown kind %q; did you mean %s?", nameOf(o), o.Kind, authz.Kind)
		}
		if o.Group() == gateway.Group && !slices.Contains(otherGatewayKinds, o.Kind) {
			s.addProblem(o, "the object is ignored because its kind is not HTTPRoute, GRPCRoute or ReferenceGrant")
		}
		return nil
	}
	k := &knownKinds[i]
	_, version, _ := strings.Cut(o.APIVersion, "/")
	switch isMeant := o.Group() == k.group || !o.WasStored() && k.isMisspeltGroup(o.Group()); {
	case !isMeant && k.isRule: // such as the policies of other meshes
		s.addProblem(o, fmt.Sprintf("the object is ignored because its apiVersion is %q instead of %s", o.APIVersion, k.apiVersion()))
	case !isMeant:
	case o.Kind != k.kind:
		return fmt.Errorf("unknown kind %q; did you mean %s?", o.Kind, k.kind)
	case o.Group() != k.group:
		return fmt.Errorf("%s: unknown apiVersion %q; did you mean %s?", nameOf(o), o.APIVersion, k.apiVersion())
	case k.group == gateway.Group && version == "v1alpha1": // another API with the same kinds
		s.addProblem(o, "the object is ignored because version v1alpha1 is not supported: convert it to "+k.apiVersion())
	case k.group == gateway.Group && !gateway.Reads(o.Kind, version):
		return fmt.Errorf("%s: unknown apiVersion %q; did you mean %s?", nameOf(o), o.APIVersion, k.apiVersion())
	case k.isRule && o.Namespace != "" && len(validation.IsDNS1123Label(o.Namespace)) > 0:
		return fmt.Errorf("%s %s: invalid metadata.namespace %.70q: must be a lowercase DNS label", o.Kind, o.Name, o.Namespace)
	case k.isRule: // the fields of other kinds are checked while they are decoded
		if k.group == gateway.Group {
			s.checkReferences(o)
		}
		return s.checkFields(o, k)
	}
	return nil
}

// unmarshal decodes an object of a known kind, and records its unknown fields. Describing them costs more than decoding,
// so it happens only if the decoder has found one. The many pods of a dump are not checked.
func (s *fileState) unmarshal(o *manifest.Object, into any) error {
	if o.WasStored() {
		return kjson.Unmarshal(o.JSON, into)
	}
	unknown, err := strictjson.UnmarshalStrict(o.JSON, into, strictjson.DisallowUnknownFields)
	if err != nil || len(unknown) == 0 {
		return err
	}
	i := slices.IndexFunc(knownKinds, func(k knownKind) bool { return k.kind == o.Kind })
	return s.checkFields(o, &knownKinds[i])
}

// checkFields looks for unknown fields. An object from an API server may have the fields of a later version, so it never
// causes an error.
func (s *fileState) checkFields(o *manifest.Object, k *knownKind) error {
	for _, field := range manifest.CheckFields(o.JSON, k.schema, "") {
		switch {
		case !field.Unknown:
		case k.isRule && field.IsTypo && !o.WasStored():
			return fmt.Errorf("%s: %s", nameOf(o), field)
		default:
			s.addProblem(o, field.String())
		}
	}
	return nil
}

func isMisspeltKind(kind, known string) bool {
	return suggest.IsMisspelt(kind, known) || strings.EqualFold(kind, strings.TrimSuffix(known, "y")+"ies")
}

func isOwnGroup(group string) bool { return strings.Contains(strings.ToLower(group), "fingerpost") }

// isMisspeltGroup reports whether another group is a mistake, as opposed to the group of a project that has a kind of the
// same name. Names without a dot are not valid for custom resources.
func (k *knownKind) isMisspeltGroup(group string) bool {
	if !strings.Contains(group, ".") || isOwnGroup(group) {
		return true
	}
	// Every group of the Kubernetes project is a candidate, and so is a prefix such as gateway.networking.
	return k.group != "" && (strings.HasSuffix(group, ".k8s.io") || strings.HasPrefix(k.group, group) || suggest.IsNear(group, k.group))
}

func nameOf(o *manifest.Object) string {
	if o.Kind == "Namespace" || o.Kind == "Node" {
		return o.Kind + " " + o.Name
	}
	return o.Kind + " " + cmp.Or(o.Namespace, metav1.NamespaceDefault) + "/" + o.Name
}

// addProblem records a setting that has no effect.
func (s *fileState) addProblem(o *manifest.Object, text string) {
	s.addProblemText(fmt.Sprintf("source file %q: %s: %s", o.File, nameOf(o), text))
}

// addProblemText records a problem. A file may repeat a mistake in every object, so there is a limit.
func (s *fileState) addProblemText(text string) {
	const maxProblems = 100
	switch n := len(s.problems); {
	case n < maxProblems:
		s.problems = append(s.problems, text)
	case n == maxProblems:
		s.problems = append(s.problems, "the source files have further settings without effect")
	}
}

// problemSummary returns the first problem, or "".
func (s *fileState) problemSummary() string {
	switch len(s.problems) {
	case 0:
		return ""
	case 1:
		return s.problems[0]
	}
	return s.problems[0] + " (the agent's log has more warnings)"
}
