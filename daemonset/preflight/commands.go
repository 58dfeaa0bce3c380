package preflight

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// SourceChart is the path of the Helm chart in a checkout of the repository.
const SourceChart = "daemonset/chart"

// Shell describes where the user runs the commands of findings. A command that would need an empty field is omitted,
// so that no command has a placeholder.
type Shell struct {
	// Program is how the user runs the CLI, such as "kubectl fingerpost"; empty means "fingerpost".
	Program string
	// Kubeconfig and Context select the cluster, like the kubectl flags. They may be empty.
	Kubeconfig, Context string
	// Chart is the path or reference of the Helm chart.
	Chart string
	// Image is the image to install, with a tag or digest. It may be empty on kind, whose preset has an image.
	Image string
}

// Validate returns an error if the image cannot be installed.
func (s Shell) Validate() error {
	if s.Image != "" && !imageForm.MatchString(s.Image) {
		return fmt.Errorf("invalid image %q: must be REPOSITORY:TAG or REPOSITORY@sha256:DIGEST", s.Image)
	}
	return nil
}

// imageForm captures the repository, and the tag or digest. A digest overrides a tag.
var imageForm = regexp.MustCompile(`^([\w.-]+(?::\d+)?/[\w./-]+|[\w.-]+)(?::(\w[\w.-]*)|(?::[\w.-]+)?@(sha256:[0-9a-f]{64}))$`)

// template is a shell command or a Helm value. It is a format of [shell.Command].
type template string

// Everything that a command can consist of. A test fails unless it has run each template.
const (
	describeAgents     template = "kubectl -n %s describe daemonset fingerpost"
	showRollout        template = "kubectl -n %s rollout status daemonset fingerpost --watch=false"
	describePod        template = "kubectl -n %s describe pod %s"
	describeController template = "kubectl -n %s describe pods -l app.kubernetes.io/name=fingerpost-controller"
	showControllerLog  template = "kubectl -n %s logs -l app.kubernetes.io/name=fingerpost-controller --tail=50 --ignore-errors"
	scaleController    template = "kubectl -n %s scale deployment fingerpost-controller --replicas=2"
	deleteAPIService   template = "kubectl delete apiservice %s"
	deleteWebhook      template = "kubectl delete mutatingwebhookconfiguration %s"
	createNamespace    template = "kubectl create namespace %s"
	allowHostPath      template = "kubectl label namespace %s --overwrite pod-security.kubernetes.io/enforce=privileged"
	useXDSOverTLS      template = "kubectl annotate namespace %s --overwrite fingerpost.dev/agent-connection=tls"
	sizeSidecars       template = "kubectl annotate namespace %s --overwrite fingerpost.dev/sidecar-%s"
	patchNetworkPolicy template = "kubectl -n %s patch networkpolicy %s --type=json -p %s"
	deletePods         template = "kubectl -n %s delete pod --ignore-not-found %s"
	restartWorkloads   template = "kubectl -n %s rollout restart %s"
	listEvents         template = "kubectl get events -A --field-selector reason=%s"
	listProxies        template = "fingerpost proxies -A --agents-namespace %s"
	listNodes          template = "fingerpost nodes --agents-namespace %s"
	showAgent          template = "fingerpost status %s --agents-namespace %s"
	installChart       template = "helm install fingerpost %s --namespace %s --create-namespace"
	upgradeChart       template = "helm upgrade %s %s --namespace %s --reset-then-reuse-values"
	rollBackChart      template = "helm rollback %s %s --namespace %s"

	valueController   template = "controller.enabled=true"
	valueOpenPort     template = "controller.port=10250"
	valueNoAPIService template = "controller.apiService.enabled=false"
	valueInjection    template = "injection.method=auto"
	valueClientsTLS   template = "clients.tls.enabled=auto"
	valueStartupTaint template = "startupTaint.enabled=true"
	valueNoSurge      template = "agent.maxSurge=0"
	valueQuota        template = "agent.resourceQuota=true"
	valueDomain       template = "clusterDomain=%s"
	valuePlatform     template = "platform=%s"
	valueRepository   template = "image.repository=%s"
	valueTag          template = "image.tag=%s"
	valueDigest       template = "image.digest=%s"
)

// with fills in a template.
func (t template) with(args ...any) template { return template(shell.Command(string(t), args...)) }

// command completes a command for the user's shell, so that it acts on the cluster that was checked.
func (s Shell) command(t template) string {
	program, text, _ := strings.Cut(string(t), " ")
	contextFlag := "context"
	switch program {
	case "fingerpost":
		program = cmp.Or(s.Program, program)
	case "helm":
		contextFlag = "kube-context"
	}
	if s.Kubeconfig != "" {
		text += shell.Command(" --kubeconfig %s", s.Kubeconfig)
	}
	if s.Context != "" {
		text += shell.Command(" --%s %s", contextFlag, s.Context)
	}
	return program + " " + text
}

// helm returns a Helm command that sets the values.
func (s Shell) helm(t template, values []template) string {
	for _, v := range values {
		if strings.HasPrefix(string(v), "image.tag=") { // Helm would parse a tag of digits as a number
			t += " --set-string " + v
		} else {
			t += " --set " + v
		}
	}
	return s.command(t)
}

// imageValues returns the Helm values for the image, or nil if there is none.
func (s Shell) imageValues() []template {
	switch m := imageForm.FindStringSubmatch(s.Image); {
	case m == nil:
		return nil
	case m[3] != "":
		return []template{valueRepository.with(m[1]), valueDigest.with(m[3])}
	default:
		return []template{valueRepository.with(m[1]), valueTag.with(m[2])}
	}
}

// joinValues formats Helm values for a message.
func joinValues(values []template) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = string(v)
	}
	return strings.Join(texts, " and ")
}
