package preflight

import (
	"context"
	"net/http"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

var workloadKinds = []struct{ apiVersion, kind string }{
	{"apps/v1", "deployment"},
	{"apps/v1", "replicaset"},
	{"apps/v1", "statefulset"},
	{"apps/v1", "daemonset"},
	{"batch/v1", "cronjob"},
	{"batch/v1", "job"},
	{"argoproj.io/v1alpha1", "rollout"},
}

// workload is an object that creates pods.
type workload struct {
	namespace string
	name      string // KIND/NAME, with the kind in lowercase
	labels    map[string]string
	template  *corev1.PodTemplateSpec
	// original is set if the template is an existing pod without its sidecar.
	original *corev1.PodSpec

	isJob, isOwned bool
	// isManual is set if a change of the template replaces no pods, and isRolling while pods are being replaced.
	isManual, isRolling bool
	// lacksPods is set if some pods of the current template have not been created.
	lacksPods bool
	// createError is why the workload's controller last failed to create a pod, if its status shows that.
	createError string
}

// isInjected reports whether the inject command has injected the template.
func (w *workload) isInjected() bool { return injection.Injected(&corev1.Pod{Spec: w.template.Spec}) }

// workloadObject has the fields of all [workloadKinds].
type workloadObject struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Replicas    int32
		Paused      bool
		Suspend     bool
		Template    corev1.PodTemplateSpec
		JobTemplate struct {
			Spec struct{ Template corev1.PodTemplateSpec }
		}
		UpdateStrategy       struct{ Type string }
		VolumeClaimTemplates []struct{ Metadata metav1.ObjectMeta }
	}
	Status struct {
		Replicas, UpdatedReplicas                      int32
		DesiredNumberScheduled, UpdatedNumberScheduled int32
		Active                                         any // a number for a Job, and a list for a CronJob
		Conditions                                     []struct{ Type, Status, Reason, Message string }
	}
}

// eachWorkload calls f for each workload, except for finished Jobs, and the Jobs and ReplicaSets of other workloads.
func (c *cluster) eachWorkload(ctx context.Context, f func(*workload)) error {
	for _, k := range workloadKinds {
		err := kubeclient.Each(ctx, c.Client, c.covered("/apis/"+k.apiVersion+"/"+k.kind+"s"), "", func(o *workloadObject) {
			if w := o.convert(k.kind); w != nil {
				f(w)
			}
		})
		// Argo Rollouts is optional. The API server checks permissions before it checks that a resource exists.
		code := kubeclient.Code(err)
		isOptional := k.kind == "rollout" && (code == http.StatusNotFound || code == http.StatusForbidden)
		if err != nil && !isOptional {
			return err
		}
	}
	return nil
}

// convert returns nil for a workload that [cluster.eachWorkload] omits.
func (o *workloadObject) convert(kind string) *workload {
	template := o.Spec.Template // a copy, so that the workload does not retain the list's page
	if kind == "cronjob" {
		template = o.Spec.JobTemplate.Spec.Template
	}
	status := &o.Status
	w := &workload{
		namespace: o.Metadata.Namespace,
		name:      kind + "/" + o.Metadata.Name,
		labels:    o.Metadata.Labels,
		template:  &template,
		isJob:     kind == "job",
		isOwned:   metav1.GetControllerOf(&o.Metadata) != nil,
		isManual:  o.Spec.Paused || o.Spec.UpdateStrategy.Type == string(appsv1.OnDeleteStatefulSetStrategyType),
	}
	if w.isJob && (w.isOwned || o.Spec.Suspend) {
		return nil
	}
	if kind == "replicaset" {
		if w.isOwned {
			return nil
		}
		w.isManual = true
		status.UpdatedReplicas = status.Replicas // a ReplicaSet has no revisions
	}
	daemonsBehind := status.UpdatedNumberScheduled < status.DesiredNumberScheduled
	w.isRolling = !w.isManual && (status.UpdatedReplicas < status.Replicas || daemonsBehind)
	w.lacksPods = status.UpdatedReplicas < o.Spec.Replicas || daemonsBehind || w.isJob && status.Active == nil
	for _, c := range status.Conditions {
		isTrue := c.Status == string(corev1.ConditionTrue)
		switch {
		case w.isJob && isTrue: // every condition of a Job means that it creates no more pods
			return nil
		case c.Type == string(appsv1.DeploymentReplicaFailure) && isTrue && c.Reason == "FailedCreate":
			w.createError = c.Message
		}
	}
	for _, claim := range o.Spec.VolumeClaimTemplates { // as the StatefulSet controller does
		name := claim.Metadata.Name
		template.Spec.Volumes = append(withoutVolume(template.Spec.Volumes, name), corev1.Volume{
			Name:         name,
			VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}},
		})
	}
	return w
}

func withoutVolume(volumes []corev1.Volume, name string) []corev1.Volume {
	return slices.DeleteFunc(volumes, func(v corev1.Volume) bool { return v.Name == name })
}

// removeSidecar removes the sidecar and Fingerpost's volumes from a pod, in place.
func removeSidecar(spec *corev1.PodSpec) {
	spec.InitContainers = slices.DeleteFunc(spec.InitContainers, func(c corev1.Container) bool { return c.Name == injection.Container })
	spec.Volumes = withoutVolume(withoutVolume(spec.Volumes, injection.Volume), tokenVolume)
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.VolumeMounts = slices.DeleteFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == injection.Volume })
		}
	}
}

// tokenVolume is the volume that injection adds for mTLS.
const tokenVolume = "fingerpost-token"
