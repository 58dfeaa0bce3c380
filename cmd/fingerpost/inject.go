package main

import (
	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/injection"
)

func newInject() *cobra.Command {
	var o injection.Options
	var files []string
	var recursive, policies bool
	cmd := &cobra.Command{
		Use:   "inject -f FILE|DIRECTORY|URL|-",
		Short: "Add a sidecar or proxyless gRPC configuration to manifests",
		Long: `Add an Envoy sidecar or a proxyless gRPC bootstrap to the pods in manifests, and
print the result as one stream. The outcome for each workload is written to
standard error.

The ` + injection.Label + ` label selects the mode: envoy (a sidecar, which the
application can call at 127.0.0.1:15001), grpc (a proxyless gRPC client) or
"false" (skip). The label on the pod or pod template overrides the label on the
workload, which overrides the label on a Namespace in the input. Without a label,
--mode applies. Injected pods are labeled with their mode.

The fingerpost.dev/tls label, in the same places, enables mTLS: permissive,
strict or disabled. mTLS requires the controller.

The baseline and restricted Pod Security levels forbid the volume with the
agent's sockets. Pods in such namespaces use xDS over TLS, which requires the
controller. Include the Namespace in the input, or pass --connection tls.

These pod annotations customize injection: fingerpost.dev/sidecar-image,
-cpu-request, -memory-request, -cpu-limit and -memory-limit, and
` + injection.ConnectionAnnotation + ` (socket or tls). All except the image also apply
to a Namespace. A pod with pod-level resources gets sidecar requests and limits
only from its own annotations.

Supported kinds are Pod, Deployment, StatefulSet, DaemonSet, ReplicaSet,
ReplicationController, Job, CronJob, PodTemplate, Argo Rollout, and lists of
them. Other objects and already injected workloads are printed byte for byte. As
in kubectl, -f can be repeated or given a comma-separated list. The output is
UTF-8, even if the input is UTF-16 or gzip.

If a workload cannot be injected, the command prints no manifests and exits with
code 1. This happens if another mesh injects the workload, or if it uses the host
network, a sandboxed runtime, the sidecar's ports or the sidecar's user ID.

The admission policies in daemonset/components/injection apply the same changes
in the API server; --policies prints them. To undo injection, use
"fingerpost uninject".`,
		Example: `  # Inject a manifest and apply it
  fingerpost inject -f web.yaml | kubectl apply -f -

  # Inject a directory tree
  fingerpost inject -f manifests/ -R | kubectl apply -f -

  # Inject the output of kustomize
  kubectl kustomize . | fingerpost inject -f - | kubectl apply -f -`,
		Args: onlyFiles,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case o.Mode != injection.Envoy && o.Mode != injection.GRPC:
				return cli.UsageError("invalid --mode %q: must be envoy or grpc", o.Mode)
			case o.Connection != injection.Socket && o.Connection != injection.TLS:
				return cli.UsageError("invalid --connection %q: must be socket or tls", o.Connection)
			case policies && len(files) > 0:
				return cli.UsageError("--policies and --filename are mutually exclusive")
			case policies:
				text, err := injection.Policies(o)
				if err != nil {
					return &agent.UsageError{Err: err}
				}
				_, err = cmd.OutOrStdout().Write(text)
				return err
			case o.Image == "":
				return cli.UsageError("--envoy-image must not be empty")
			case o.EgressPort == 0:
				return cli.UsageError("--egress-port must not be 0")
			}
			if err := o.Validate(); err != nil {
				return cli.UsageError("%w", err)
			}
			return changeManifests(cmd, files, recursive,
				func(in []injection.File) ([]byte, []injection.Outcome, error) { return injection.Files(in, o) },
				func(w injection.Outcome) string { return "injected, mode " + w.Mode })
		},
	}
	f := cmd.Flags()
	addFileFlags(cmd, &files, &recursive)
	f.StringVar(&o.Mode, "mode", injection.Envoy, "injection mode for pods without the label: envoy or grpc")
	f.StringVar(&o.Image, "envoy-image", injection.DefaultImage, "sidecar `image`; must contain /usr/local/bin/envoy")
	f.StringVar(&o.Connection, "connection", injection.Socket,
		"how pods connect to their agent unless an annotation or the Namespace decides: socket or tls")
	f.Uint16Var(&o.EgressPort, "egress-port", injection.DefaultEgressPort,
		"the agents' --egress-port; other containers of an injected pod must not use it")
	addResourceFlags(cmd, &o.Resources)
	f.BoolVar(&policies, "policies", false, "print the equivalent admission policies for the image, port and resource flags")
	cli.Complete(cmd, "mode", injection.Envoy, injection.GRPC)
	cli.Complete(cmd, "connection", injection.Socket, injection.TLS)
	return cmd
}

// addResourceFlags adds the flags for the sidecar's default requests and limits.
func addResourceFlags(cmd *cobra.Command, r *injection.Resources) {
	f := cmd.Flags()
	f.StringVar(&r.CPURequest, "sidecar-cpu-request", injection.DefaultCPURequest,
		"default CPU request of sidecars, as a `quantity`")
	f.StringVar(&r.CPULimit, "sidecar-cpu-limit", "", "default CPU limit of sidecars, as a `quantity`; empty for no limit")
	f.StringVar(&r.MemoryRequest, "sidecar-memory-request", injection.DefaultMemoryRequest,
		"default memory request of sidecars, as a `quantity`")
	f.StringVar(&r.MemoryLimit, "sidecar-memory-limit", "", "default memory limit of sidecars, as a `quantity`; empty for no limit")
}
