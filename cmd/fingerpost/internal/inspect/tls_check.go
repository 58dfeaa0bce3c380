package inspect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// tlsRun implements "tls status".
type tlsRun struct {
	listRun[mtls.PodStatus]
	check bool
}

func (r *tlsRun) run(cmd *cobra.Command, args []string) error {
	if !r.check {
		return r.listRun.run(cmd, args)
	}
	if r.watch {
		return cli.UsageError("--check and --watch are mutually exclusive")
	}
	if err := r.output.Check(); err != nil {
		return err
	}
	src, err := r.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	ctx, unread := cmd.Context(), src.KeepWarnings()
	all, err := r.queryRows(ctx, src, url.Values{mtls.CheckParam: {"true"}})
	if err != nil {
		return err
	}
	v := tlsVerdict{Namespace: src.Namespace, Unread: append([]string{}, unread()...), Notes: []string{}}
	if len(args) > 0 {
		r.addWorkloads(ctx, src, all)
	}
	rows, err := r.selectRows(all, src.Namespace, args)
	if err != nil {
		return err
	}
	v.addRows(rows)
	if src.IsCluster() {
		r.removeSolvedJobs(ctx, &v)
	}
	v.Ready = len(v.Steps) == 0 && len(v.Unread) == 0

	if r.output.IsTable() {
		err = v.print(cmd.OutOrStdout(), len(args) == 0)
	} else {
		body, _ := json.Marshal(v) // only strings and numbers
		err = r.output.PrintBody(cmd.OutOrStdout(), body)
	}
	if err == nil && !v.Ready {
		return errors.New("not ready for strict mode")
	}
	return err
}

// removeSolvedJobs removes the steps for ended Jobs whose next run will have mTLS, or that will not run again. Agents
// would learn that only from the next run. A step stays if its objects cannot be read.
func (r *tlsRun) removeSolvedJobs(ctx context.Context, v *tlsVerdict) {
	if !slices.ContainsFunc(v.Steps, func(s mtls.Step) bool { return s.HasEnded }) {
		return
	}
	api, err := r.flags.OpenAPI()
	if err != nil {
		return
	}
	defer api.Close()
	var remaining []mtls.Step
	for _, step := range v.Steps {
		if !step.HasEnded {
			remaining = append(remaining, step)
			continue
		}
		switch hasTLS, err := nextRunHasTLS(ctx, api, step.Namespace, step.Workload); {
		case kubeclient.Code(err) == http.StatusNotFound:
			v.Notes = append(v.Notes, step.Namespace+"/"+step.Workload+" called in plaintext and has been deleted; "+
				"if it is created again, it needs mTLS for its "+strings.Join(step.Rejected, " and "))
		case !hasTLS:
			remaining = append(remaining, step)
		}
	}
	v.Steps = append([]mtls.Step{}, remaining...)
}

// nextRunHasTLS reports whether the pods of a Job or CronJob (KIND/NAME) would now get a sidecar with mTLS.
func nextRunHasTLS(ctx context.Context, api *kubeclient.Client, namespace, workload string) (bool, error) {
	kind, name, _ := strings.Cut(workload, "/")
	var object struct {
		Spec struct {
			Template    corev1.PodTemplateSpec
			JobTemplate batchv1.JobTemplateSpec
		}
	}
	var ns corev1.Namespace
	if err := api.Get(ctx, "/apis/batch/v1/namespaces/"+namespace+"/"+strings.ToLower(kind)+"s/"+name, &object); err != nil {
		return false, err
	}
	if err := api.Get(ctx, "/api/v1/namespaces/"+namespace, &ns); err != nil {
		return false, err
	}
	template := object.Spec.Template
	if kind == "CronJob" {
		template = object.Spec.JobTemplate.Spec.Template
	}
	if injection.Injected(&corev1.Pod{Spec: template.Spec}) {
		return injection.HasTLS(&template.Spec), nil
	}
	label := func(key string) string { return cmp.Or(template.Labels[key], ns.Labels[key]) }
	mode := label(mtls.Label)
	return label(injection.Label) == injection.Envoy && (mode == mtls.Permissive || mode == mtls.Strict), nil
}
