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
		Use:   "inject -f FILE|FOLDER|URL|-",
		Short: "Add to manifests what pods need to reach the agent",
		Long: `Add to manifests what their pods need to reach the agent of their node, and
print them as one stream. What became of each workload, and why one was left as it
is, goes to standard error.

  fingerpost inject -f web.yaml | kubectl apply -f -
  fingerpost inject -f manifests/ -R | kubectl apply -f -
  kubectl kustomize . | fingerpost inject -f - | kubectl apply -f -

A pod gets an Envoy sidecar, which its application calls at 127.0.0.1:15001, or
with the mode grpc the bootstrap of gRPC's own xDS client. The label
` + injection.Label + ` decides: envoy, grpc, or "false" for neither. The label of
the pod, or of the template of pods, goes before that of the workload, and that
before the label of the Namespace, if it is among the documents. Without all three
the flag --mode decides. Injected pods get the label.

The label fingerpost.dev/tls, at the same places, gives the sidecar mutual TLS with
other pods: permissive, strict or disabled. TLS needs the controller.

Pods are found in Pods, Deployments, StatefulSets, DaemonSets, ReplicaSets,
ReplicationControllers, Jobs, CronJobs, PodTemplates and lists of them. Everything
else is printed byte for byte, as is what is injected already. "fingerpost uninject"
takes out again what inject adds.

A namespace with Pod Security baseline or restricted forbids the volume with the
agent's sockets. Its pods reach the agent by TLS, which needs the controller.
Give the Namespace among the documents, or --connection tls.

-f takes what it takes in kubectl apply: files, folders and URLs, several times or
with commas between them. The output is UTF-8, also for UTF-16 and gzip.

Annotations of the pod: fingerpost.dev/sidecar-image, -cpu-request,
-memory-request, -cpu-limit and -memory-limit, and
` + injection.ConnectionAnnotation + `: socket or tls.

A workload that must not be injected (another mesh has injected it or would, it
is on the host's network, it uses the sidecar's ports or its user) is an error,
and then nothing is printed. The admission policies in
daemonset/components/injection do the same in the API server; --policies prints
them for the image and the port of the flags.`,
		Args: onlyFiles,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case o.Mode != injection.Envoy && o.Mode != injection.GRPC:
				return cli.UsageError("--mode %q: say envoy or grpc", o.Mode)
			case o.Connection != injection.Socket && o.Connection != injection.TLS:
				return cli.UsageError("--connection %q: say socket or tls", o.Connection)
			case policies && len(files) > 0:
				return cli.UsageError("--policies reads no file: leave --filename out")
			case policies:
				text, err := injection.Policies(o)
				if err != nil {
					return &agent.UsageError{Err: err}
				}
				_, err = cmd.OutOrStdout().Write(text)
				return err
			case o.Image == "" || o.EgressPort == 0:
				return cli.UsageError("--image and --egress-port must not be empty")
			}
			return changeManifests(cmd, files, recursive,
				func(in []injection.File) ([]byte, []injection.Outcome, error) { return injection.Files(in, o) },
				func(w injection.Outcome) string { return "injected, mode " + w.Mode })
		},
	}
	f := cmd.Flags()
	addFileFlags(cmd, &files, &recursive)
	f.StringVar(&o.Mode, "mode", injection.Envoy, "what pods without the label get: envoy or grpc")
	f.StringVar(&o.Image, "image", injection.DefaultImage, "`IMAGE` of the sidecar, whose /usr/local/bin/envoy is run")
	f.StringVar(&o.Connection, "connection", injection.Socket, "how pods reach their agent if neither annotation nor Namespace says so: socket or tls")
	f.Uint16Var(&o.EgressPort, "egress-port", injection.DefaultEgressPort, "the agent's --egress-port, which no other container may have")
	f.BoolVar(&policies, "policies", false, "print the admission policies that do the same in the API server")
	cli.Complete(cmd, "mode", injection.Envoy, injection.GRPC)
	cli.Complete(cmd, "connection", injection.Socket, injection.TLS)
	return cmd
}
