package injection

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// Outcome describes what happened to one workload, or to a Service, route or Namespace with warnings.
type Outcome struct {
	File     string // name of the input file
	Document int    // 1-based index within the file, as in errors
	Object   string // "Deployment shop/web"
	// Mode is [Envoy] or [GRPC] if the workload was injected, or if [Uninject] removed its injection. Otherwise Mode is
	// empty and Reason explains why the workload is unchanged.
	Mode, Reason string
	// Warnings has one line for each setting that has no effect or has a prerequisite outside the manifest.
	Warnings string
}

// File is a stream of YAML or JSON documents.
type File struct {
	Name string // for errors and outcomes; may be empty. If it ends in .gz, Data is gzip-compressed.
	Data []byte
}

// Files injects the workloads in all files and returns the documents as one stream.
//
// It supports Pods, Deployments, StatefulSets, DaemonSets, ReplicaSets, ReplicationControllers, Jobs, CronJobs,
// PodTemplates, Argo Rollouts, and lists of these. The mode comes from the first of: the pod or template label, the workload label,
// the label of the Namespace if it is among the documents, and [Options.Mode]. The label is added to pods that lack it.
// Injection is idempotent.
//
// Documents without an injected workload are preserved byte for byte. Other documents keep their comments and field
// order, but YAML aliases are expanded. Files are decoded by [manifest.Text]. The output is UTF-8, with separators
// between documents.
//
// On error, Files returns no output. The error identifies the first file, document and workload that failed.
func Files(files []File, o Options) ([]byte, []Outcome, error) {
	if err := o.check(); err != nil {
		return nil, nil, err
	}
	return transform(files, func(w *workload, ns *corev1.Namespace) (Outcome, error) { return w.inject(o, ns) })
}

// transform applies change to every workload in the files.
func transform(files []File, change func(*workload, *corev1.Namespace) (Outcome, error)) ([]byte, []Outcome, error) {
	documents, err := documentsOf(files)
	if err != nil || len(documents) == 0 {
		return nil, nil, err
	}
	// A Namespace may come after its workloads.
	namespaces := map[string]*corev1.Namespace{}
	var workloads []*workload
	var aliases manifest.AliasBudget
	for _, d := range documents {
		if err := d.read(namespaces, &aliases); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", d, err)
		}
		workloads = append(workloads, d.workloads...)
	}
	noteUnmatched(workloads)
	var outcomes []Outcome
	for _, d := range documents {
		for _, w := range d.workloads {
			outcome, err := change(w, namespaces[w.namespace])
			if err != nil {
				return nil, nil, fmt.Errorf("%s, %s: %w", d, w, err)
			}
			outcome.File, outcome.Document, outcome.Object = d.file.Name, d.Number, w.String()
			outcomes = append(outcomes, outcome)
			d.changed = d.changed || outcome.Mode != ""
		}
		if d.changed {
			if err := d.write(); err != nil {
				return nil, nil, fmt.Errorf("%s: %w", d, err)
			}
		}
	}
	return join(documents), outcomes, nil
}

// workload is an object that contains a pod or a pod template.
type workload struct {
	kind, namespace, name string
	metadata              map[string]any // of the workload itself
	ignored               []string       // why labels and annotations have no effect
	invalid               error          // why the API server would reject the workload; only injection reports it
	skipped               string         // reason that the workload is skipped; if set, the fields below are empty
	template              corev1.PodTemplateSpec
	object, node          *goyaml.Node // the workload and its template in the document
}

func (w *workload) String() string {
	if w.namespace == "" {
		return strings.TrimSpace(w.kind + " " + w.name)
	}
	return w.kind + " " + w.namespace + "/" + w.name
}

// label returns a label of the workload object, as opposed to its pod template.
func (w *workload) label(key string) string {
	value, _ := valueAt(w.metadata, []any{"labels", key}).(string)
	return value
}

// inject injects the pod template in place. If it leaves the template unchanged, the outcome gives the reason.
func (w *workload) inject(o Options, ns *corev1.Namespace) (Outcome, error) {
	if w.invalid != nil {
		return Outcome{}, w.invalid
	}
	warnings := w.warnings(w.ignored)
	if w.skipped != "" {
		return Outcome{Reason: w.skipped, Warnings: strings.Join(warnings, "\n")}, nil
	}
	mode, fromNamespace := cmp.Or(w.template.Labels[Label], w.label(Label)), false
	if mode == "" && ns != nil {
		mode = ns.Labels[Label]
		fromNamespace = mode != ""
	}
	p := &pod{PodTemplateSpec: w.template, mode: cmp.Or(mode, o.Mode), port: o.EgressPort}
	p.connection = agentConnection(p.Annotations, ns, o.Connection)
	p.setTLS(w.label(mtls.Label), ns)
	var unchanged string // the reason
	switch why := p.refusal(ns); {
	case mode == Never && fromNamespace:
		unchanged = Label + " is false on the namespace"
	case mode == Never:
		unchanged = Label + " is false"
	case len(p.Spec.Containers) == 0:
		return Outcome{Reason: "no containers", Warnings: strings.Join(warnings, "\n")}, nil
	case why != "" && fromNamespace && !p.failsClosed():
		unchanged, p.mode = "the namespace has the "+Label+" label, but the pod cannot be injected: "+why, Never
	case why != "":
		return Outcome{}, errors.New(why)
	case p.isInjected():
		unchanged = "already injected"
		if p.mode == Envoy && tlsLabel.isOn(p.tls) != HasTLS(&p.Spec) && p.tls != "" {
			warnings = append(warnings, fmt.Sprintf("%s: the existing sidecar does not match label %s=%s; inject the original manifest instead", w, mtls.Label, p.tls))
		}
	}
	if why := p.tlsRefusal(); why != "" {
		return Outcome{}, errors.New(why)
	}
	if mode == Never && p.isInjected() {
		warnings = append(warnings, fmt.Sprintf("%s: label %s=%s has no effect because the manifest is already injected: "+
			"run fingerpost uninject", w, Label, Never))
	}
	warnings = append(warnings, w.warnings(p.whyNotLimited())...)
	warnings = append(warnings, w.warnings(p.undeclaredIdentityPorts())...)
	if p.mode != Never {
		warnings = append(warnings, w.warnings(p.ineffectiveOptions(o, ns))...)
	}
	if unchanged != "" {
		return Outcome{Reason: unchanged, Warnings: strings.Join(warnings, "\n")}, nil
	}
	warnings = append(warnings, w.warnings(p.whyBurstable(o, ns))...)
	warnings = append(warnings, w.warnings(p.whyOutOfMemory(o, ns))...)
	additions, err := p.additions(o, ns)
	if err != nil {
		return Outcome{}, err
	}
	for _, a := range additions {
		if err := a.apply(w.node); err != nil {
			return Outcome{}, err
		}
	}
	if p.connection == TLS && ns != nil && forbidsHostPath(ns) {
		warnings = append(warnings, fmt.Sprintf("Namespace %s enforces Pod Security %s: its pods use xDS over TLS, which requires the controller", ns.Name, ns.Labels[podSecurityLabel]))
	}
	return Outcome{Mode: p.mode, Warnings: strings.Join(warnings, "\n")}, nil
}
