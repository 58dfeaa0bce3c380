package injection

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/internal/wellknown"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// Label is the label of a pod that selects the mode of injection.
const Label = "fingerpost.dev/inject"

// The values of [Label].
const (
	Envoy = "envoy" // a sidecar
	GRPC  = "grpc"  // the bootstrap of gRPC's own xDS client
	Never = "false"
)

// Annotations of a pod for its sidecar.
const (
	imageAnnotation         = "fingerpost.dev/sidecar-image"
	cpuRequestAnnotation    = "fingerpost.dev/sidecar-cpu-request"
	memoryRequestAnnotation = "fingerpost.dev/sidecar-memory-request"
	cpuLimitAnnotation      = "fingerpost.dev/sidecar-cpu-limit"
	memoryLimitAnnotation   = "fingerpost.dev/sidecar-memory-limit"
)

// evictAnnotation names the local volumes that the cluster autoscaler may ignore. Without it the autoscaler
// does not remove a node that runs a pod with a hostPath volume.
const evictAnnotation = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"

const (
	// Container is the name of the sidecar.
	Container = "fingerpost-envoy"
	// Volume is the name of the volume with the agent's sockets. A pod with this volume is injected.
	Volume = "fingerpost-sockets"
	// UID is the user and group id of the sidecar. It distinguishes the connections of the sidecar from
	// those of the application. It is below 65,536, so that it exists in a pod with its own user namespace.
	UID = 15001
	// ReadyPort is the port of the pod on which the sidecar answers once it has its first configuration.
	ReadyPort = 15002
	// ReadyPath is the path of the startup probe. The sidecar answers any path; this one is for the message
	// of a failed probe.
	ReadyPath = "/waits-for-the-fingerpost-agent-of-this-node"
	// AdminSocket is the socket of Envoy's admin interface. It is an abstract socket, which only the
	// containers of the pod can reach.
	AdminSocket = "@fingerpost-envoy"

	// DefaultImage is Envoy's own image without a shell.
	DefaultImage = wellknown.SidecarImage
	// DefaultEgressPort is the agent's --egress-port.
	DefaultEgressPort = 15001

	defaultCPURequest    = "10m"
	defaultMemoryRequest = "64Mi"

	grpcConfig = "GRPC_XDS_BOOTSTRAP_CONFIG" // gRFC A27
	grpcFile   = "GRPC_XDS_BOOTSTRAP"        // a file instead; it has precedence
)

// Options configure the injection. The zero value works.
type Options struct {
	// Mode is the mode for pods without the label: [Envoy] or [GRPC]; empty means Envoy.
	Mode string
	// Image is the image of the sidecar for pods without the annotation; empty means [DefaultImage]. It must
	// have the program /usr/local/bin/envoy.
	Image string
	// EgressPort is the agent's --egress-port; 0 means [DefaultEgressPort]. No other container of the pod may
	// listen on it.
	EgressPort uint16
	// Connection is how pods reach their agent if neither their annotation nor their namespace decides:
	// [Socket] or [TLS]; empty means Socket. Only [Files] uses it.
	Connection string
}

// Validate returns an error for a value that is not valid.
func (o Options) Validate() error { return o.check() }

func (o *Options) check() error {
	o.Mode = cmp.Or(o.Mode, Envoy)
	o.Image = cmp.Or(o.Image, DefaultImage)
	o.EgressPort = cmp.Or(o.EgressPort, DefaultEgressPort)
	o.Connection = cmp.Or(o.Connection, Socket)
	switch {
	case o.Mode != Envoy && o.Mode != GRPC:
		return fmt.Errorf("mode %q is not %s or %s", o.Mode, Envoy, GRPC)
	case o.Connection != Socket && o.Connection != TLS:
		return fmt.Errorf("connection %q is not %s or %s", o.Connection, Socket, TLS)
	case !imageForm.MatchString(o.Image):
		return fmt.Errorf("image %q is not the name of an image", o.Image)
	case o.EgressPort == ReadyPort:
		return errors.New("port " + strconv.Itoa(ReadyPort) + " is the one on which the sidecar answers the kubelet")
	}
	return nil
}

// sidecar returns the container that is added in mode envoy.
func sidecar(image string, resources corev1.ResourceRequirements, connection string, withTLS bool) (corev1.Container, error) {
	o := connectionOptions(connection)
	o.AdminSocket, o.ReadyAddress, o.ReadyPort, o.Redirect = AdminSocket, bootstrap.PodAddress, ReadyPort, true
	if withTLS {
		o.PodUID = bootstrap.PodUID
	}
	config, err := bootstrap.EnvoyJSON(o)
	if err != nil {
		return corev1.Container{}, err
	}
	c := corev1.Container{
		Name:    Container,
		Image:   image,
		Command: []string{"/usr/local/bin/envoy"},
		Args: []string{
			"--config-yaml", string(config),
			// Hot restart needs shared memory, which two sidecars of a node must not share.
			"--disable-hot-restart",
			// Clients of a changed listener connect again at once, and not at a random time within ten
			// minutes.
			"--drain-strategy", "immediate",
			// The default is one thread for each CPU of the node.
			"--concurrency", "2",
			"--log-level", "warning",
		},
		Env: slices.Concat(podNameEnv(),
			[]corev1.EnvVar{{Name: bootstrap.EnvPodAddress, ValueFrom: fieldRef("status.podIP")}},
			nodeAddressEnv(connection)),
		Resources:     resources,
		RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
		VolumeMounts:  []corev1.VolumeMount{mount()},
		// The other containers start once this probe has succeeded. It never gives up, since a restart of
		// the sidecar would not bring the agent sooner.
		StartupProbe: &corev1.Probe{
			ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{
				Path: ReadyPath, Port: intstr.FromInt32(ReadyPort),
			}},
			PeriodSeconds:    1,
			FailureThreshold: math.MaxInt32,
		},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		SecurityContext: &corev1.SecurityContext{
			RunAsUser:                new(int64(UID)),
			RunAsGroup:               new(int64(UID)),
			RunAsNonRoot:             new(true),
			Privileged:               new(false),
			AllowPrivilegeEscalation: new(false),
			ReadOnlyRootFilesystem:   new(true),
			Capabilities:             &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			SeccompProfile:           &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		},
	}
	if withTLS {
		addTLS(&c, connection)
	}
	return c, nil
}

// grpcEnv returns the environment variables that each container gets in mode grpc.
func grpcEnv(connection string) ([]corev1.EnvVar, error) {
	config, err := bootstrap.GRPC(connectionOptions(connection))
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, config); err != nil {
		return nil, err
	}
	// The kubelet replaces only references to earlier variables.
	env := slices.Concat(podNameEnv(), nodeAddressEnv(connection), []corev1.EnvVar{{Name: grpcConfig, Value: compact.String()}})
	if connection == TLS {
		env = append(env, corev1.EnvVar{Name: callCredentials, Value: "true"})
	}
	return env, nil
}

func podNameEnv() []corev1.EnvVar {
	return []corev1.EnvVar{
		{Name: bootstrap.EnvPodNamespace, ValueFrom: fieldRef("metadata.namespace")},
		{Name: bootstrap.EnvPodName, ValueFrom: fieldRef("metadata.name")},
	}
}

// fieldRef includes the default values that the API server would add, so that manifests and stored objects
// are equal.
func fieldRef(path string) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: path}}
}

// safeToEvict adds the volume to the value of [evictAnnotation].
func safeToEvict(volumes string) string {
	switch {
	case volumes == "":
		return Volume
	case slices.Contains(strings.Split(volumes, ","), Volume):
		return volumes
	}
	return volumes + "," + Volume
}

// resources returns the requests and limits of the sidecar. Without an annotation there is no limit.
func resources(annotations map[string]string) (corev1.ResourceRequirements, error) {
	var r corev1.ResourceRequirements
	for _, q := range []struct {
		list       *corev1.ResourceList
		name       corev1.ResourceName
		annotation string
		otherwise  string
	}{
		{&r.Requests, corev1.ResourceCPU, cpuRequestAnnotation, defaultCPURequest},
		{&r.Requests, corev1.ResourceMemory, memoryRequestAnnotation, defaultMemoryRequest},
		{&r.Limits, corev1.ResourceCPU, cpuLimitAnnotation, ""},
		{&r.Limits, corev1.ResourceMemory, memoryLimitAnnotation, ""},
	} {
		text, ok := annotations[q.annotation]
		if !ok {
			text = q.otherwise
		}
		if !ok && text == "" {
			continue
		}
		amount, err := resource.ParseQuantity(text)
		if err != nil {
			return r, fmt.Errorf("%s: %w", q.annotation, err)
		}
		if *q.list == nil {
			*q.list = corev1.ResourceList{}
		}
		(*q.list)[q.name] = amount
	}
	return r, nil
}
