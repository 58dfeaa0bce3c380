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
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// Label selects the injection mode. It can be set on a pod, workload or namespace.
const Label = "fingerpost.dev/inject"

// The values of [Label].
const (
	Envoy = "envoy" // inject a sidecar
	GRPC  = "grpc"  // inject the xDS bootstrap for proxyless gRPC clients
	Never = "false"
)

// Pod annotations that configure the sidecar. Those for resources also apply to namespaces.
const (
	imageAnnotation         = "fingerpost.dev/sidecar-image"
	cpuRequestAnnotation    = "fingerpost.dev/sidecar-cpu-request"
	memoryRequestAnnotation = "fingerpost.dev/sidecar-memory-request"
	cpuLimitAnnotation      = "fingerpost.dev/sidecar-cpu-limit"
	memoryLimitAnnotation   = "fingerpost.dev/sidecar-memory-limit"
)

// evictAnnotation lists the local volumes that the Cluster Autoscaler can ignore. Without it, the autoscaler never
// removes a node that runs a pod with a hostPath volume.
const evictAnnotation = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"

const (
	// Container is the name of the sidecar container.
	Container = wellknown.SidecarContainer
	// Volume is the name of the volume with the agent's sockets. Its presence marks a pod as injected.
	Volume = dependents.Volume
	// UID is the sidecar's user and group ID, which distinguishes its connections from the application's. It is below
	// 65,536 so that it is mapped in pods that use a user namespace.
	UID = 15001
	// ReadyPort is the pod port on which the sidecar responds once it has its initial configuration.
	ReadyPort = 15002
	// ReadyPath is the startup probe's path. The sidecar responds on any path; this one makes probe failures
	// self-explanatory.
	ReadyPath = "/waits-for-the-fingerpost-agent-of-this-node"
	// AdminSocket is the address of Envoy's admin interface. It is an abstract socket, so only containers in the pod
	// can reach it.
	AdminSocket = "@fingerpost-envoy"

	// DefaultImage is the upstream distroless Envoy image.
	DefaultImage = wellknown.SidecarImage
	// DefaultEgressPort is the default of the agent's --egress-port flag.
	DefaultEgressPort = 15001

	grpcConfig = "GRPC_XDS_BOOTSTRAP_CONFIG" // gRFC A27
	grpcFile   = "GRPC_XDS_BOOTSTRAP"        // path of a bootstrap file; overrides grpcConfig
)

// Options configures injection. The zero value is valid.
type Options struct {
	// Mode is the mode for pods without the label: [Envoy] or [GRPC]; empty means Envoy.
	Mode string
	// Image is the sidecar image for pods without the image annotation; empty means [DefaultImage]. It must contain
	// /usr/local/bin/envoy.
	Image string
	// EgressPort must match the agent's --egress-port; 0 means [DefaultEgressPort]. No other container in the pod can
	// listen on it.
	EgressPort uint16
	// Connection is how pods connect to their agent if neither their annotation nor their namespace selects a type:
	// [Socket] or [TLS]; empty means Socket. Only [Files] uses it.
	Connection string
	// Resources are the sidecar's default requests and limits.
	Resources Resources
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error { return o.check() }

func (o *Options) check() error {
	o.Mode = cmp.Or(o.Mode, Envoy)
	o.Image = cmp.Or(o.Image, DefaultImage)
	o.EgressPort = cmp.Or(o.EgressPort, DefaultEgressPort)
	o.Connection = cmp.Or(o.Connection, Socket)
	switch {
	case o.Mode != Envoy && o.Mode != GRPC:
		return fmt.Errorf("invalid mode %q: must be %s or %s", o.Mode, Envoy, GRPC)
	case o.Connection != Socket && o.Connection != TLS:
		return fmt.Errorf("invalid connection %q: must be %s or %s", o.Connection, Socket, TLS)
	case !imageForm.MatchString(o.Image):
		return fmt.Errorf("invalid image %q: must be an image reference", o.Image)
	case o.EgressPort == ReadyPort:
		return errors.New("port " + strconv.Itoa(ReadyPort) + " is reserved for the sidecar's startup probe")
	}
	return o.Resources.check()
}

// sidecar returns the container that envoy mode injects.
func sidecar(image, concurrency string, resources corev1.ResourceRequirements, connection string, withTLS bool) (corev1.Container, error) {
	o := connectionOptions(connection)
	o.AdminSocket, o.ReadyAddress, o.ReadyPort, o.Redirect = AdminSocket, bootstrap.PodAddress, ReadyPort, true
	if withTLS {
		o.PodUID, o.MemoryLimit = bootstrap.PodUID, bootstrap.MemoryLimit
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
			// Hot restart uses shared memory, which would conflict between sidecars on a node.
			"--disable-hot-restart",
			// When a listener changes, make its clients reconnect immediately instead of at a random time within the
			// drain time.
			"--drain-strategy", "immediate",
			"--concurrency", concurrency,
			"--log-level", "warning",
			// A replaced listener keeps its open streams and connections for ten years, instead of ten minutes. Users'
			// patches refer to the earlier arguments by index.
			"--drain-time-s", "315360000",
		},
		Env: slices.Concat(podNameEnv(),
			[]corev1.EnvVar{{Name: bootstrap.EnvPodAddress, ValueFrom: fieldRef("status.podIP")}},
			nodeAddressEnv(connection)),
		Resources:     resources,
		RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
		VolumeMounts:  []corev1.VolumeMount{mount()},
		// The other containers start after this probe succeeds. It retries forever, because restarting the sidecar
		// would not make the agent available any sooner.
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
		c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{
			Path: bootstrap.DrainPath, Port: intstr.FromInt32(ReadyPort),
		}}}
	}
	return c, nil
}

// grpcEnv returns the environment variables that grpc mode adds to each container.
func grpcEnv(connection string) ([]corev1.EnvVar, error) {
	config, err := bootstrap.GRPC(connectionOptions(connection))
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, config); err != nil {
		return nil, err
	}
	// Order matters: the kubelet expands only references to earlier variables.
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
