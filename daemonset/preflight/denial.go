package preflight

import (
	"cmp"
	"context"
	"maps"
	"math/bits"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// maxRemedySearches is the number of denials for which a remedy is sought. A search takes up to 15 dry runs.
const maxRemedySearches = 16

// denial is a workload whose pods are denied only if they are injected.
type denial struct {
	workload *workload
	message  string // from the API server
	// remedy has the annotations with which a dry run admitted the injected pod. It is nil if none were tried, and empty
	// if none helped.
	remedy map[string]string
}

// findRemedy sets [denial.remedy] to the fewest annotations that help.
func (c *cluster) findRemedy(ctx context.Context, d *denial) {
	d.remedy = map[string]string{}
	if d.workload.isInjected() { // annotations no longer apply
		return
	}
	options := [][2]string{
		{injection.ConnectionAnnotation, injection.TLS},
		{sidecarAnnotation(corev1.ResourceMemory, "limit"), new(suggestedLimits[corev1.ResourceMemory]).String()},
		{sidecarAnnotation(corev1.ResourceCPU, "limit"), new(suggestedLimits[corev1.ResourceCPU]).String()},
		{imageAnnotation, d.workload.template.Spec.Containers[0].Image}, // which every rule about images allows
	}
	var subsets []uint // a bit for each option
	for subset := uint(1); subset < 1<<len(options); subset++ {
		subsets = append(subsets, subset)
	}
	slices.SortStableFunc(subsets, func(a, b uint) int { return cmp.Compare(bits.OnesCount(a), bits.OnesCount(b)) })
	for _, subset := range subsets {
		annotations := map[string]string{}
		for i, option := range options {
			if subset&(1<<i) != 0 {
				annotations[option[0]] = option[1]
			}
		}
		p := d.workload.newPod()
		maps.Copy(p.Annotations, annotations)
		if admitted, err := c.dryRun(ctx, p); err == nil && injection.Injected(admitted) {
			d.remedy = annotations
			return
		}
	}
}

func (d *denial) problem() diagnosis.Problem {
	return diagnosis.PodDenied.Raise("the pods of %s are denied only if they are injected", d.workload.name).Quoting(d.message)
}

// markDenied makes a finding that predicts a denial the problem pod-denied. d is nil unless a dry run has confirmed it.
func (f *Finding) markDenied(d *denial) {
	f.Code = diagnosis.PodDenied.Code
	f.Severity = diagnosis.PodDenied.Severity
	if d != nil {
		f.Found += "; " + d.problem().Cause()
	}
}

// addDenial reports a denial with its remedy.
func (c *cluster) addDenial(about string, d *denial) {
	f := c.addProblem(about, d.problem())
	switch {
	case d.remedy == nil:
		f.Means = "fix the namespaces above, and repeat this check for a tested remedy"
	case len(d.remedy) > 0:
		f.Means, f.Command = c.describeRemedy(d)
	}
}

// describeRemedy returns the steps for [denial.remedy]. The command is empty unless it takes all steps.
func (c *cluster) describeRemedy(d *denial) (means, command string) {
	w := d.workload
	var pairs, limits, commands, otherSteps []string
	onTemplate := false // the namespace's annotations would not apply
	for _, key := range slices.Sorted(maps.Keys(d.remedy)) {
		pair := key + "=" + d.remedy[key]
		switch key {
		case imageAnnotation:
			otherSteps = append(otherSteps, "copy the sidecar image "+cmp.Or(c.defaultImage(), injection.DefaultImage)+
				" to a name that the policy allows, like "+d.remedy[key]+", and set the Helm value injection.image or the annotation "+key)
			continue
		case injection.ConnectionAnnotation:
			commands = append(commands, c.Shell.command(useXDSOverTLS.with(w.namespace)))
			if c.lacksController() {
				otherSteps = append(otherSteps, "set "+string(valueController)+" in the Helm values")
			}
		default:
			limits = append(limits, strings.TrimPrefix(pair, sidecarPrefix))
			onTemplate = onTemplate || w.template.Spec.Resources != nil
		}
		pairs = append(pairs, pair)
		onTemplate = onTemplate || w.template.Annotations[key] != ""
	}
	if len(limits) > 0 {
		commands = append(commands, c.Shell.command(sizeSidecars.with(w.namespace, limits)))
	}
	steps, where := otherSteps, "the namespace"
	if onTemplate {
		where = "the pod template"
	}
	if len(pairs) > 0 {
		steps = append(steps, "annotate "+where+" with "+strings.Join(pairs, " and "))
	}
	if len(otherSteps) == 0 && !onTemplate {
		command = strings.Join(commands, " && ")
	}
	return "a dry run admits the pod with this change: " + strings.Join(steps, ", and "), command
}
