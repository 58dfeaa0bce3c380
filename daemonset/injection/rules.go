package injection

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// rule is a condition under which a pod cannot be injected, expressed in both Go and CEL. In CEL, object is the pod and
// the variables of [podVariables] are available.
type rule struct {
	// refuses reports whether the rule denies the pod. If message contains %s, it also returns the container name.
	refuses   func(p *pod) (container string, refused bool)
	cel       string // true if the pod is denied
	message   string // reason for the denial; %s is the container name
	container string // CEL expression for the container name, if message contains %s
}

// pod is a pod or pod template to inject.
type pod struct {
	corev1.PodTemplateSpec
	mode       string
	connection string // Socket or TLS
	port       uint16 // the sidecar's egress port
	ownTLS     string // mTLS label of the pod or its workload
	tls        string // ownTLS if set, otherwise the namespace's label
}

// containers returns the containers of the pod except the sidecar.
func (p *pod) containers() []corev1.Container {
	return slices.DeleteFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool { return c.Name == Container })
}

// isInjected reports whether the pod was injected, in any mode.
func (p *pod) isInjected() bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == Volume })
}

func (p *pod) hasContainer(name string) bool {
	return slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool { return c.Name == name })
}

func hasTCPPort(c *corev1.Container, numbers ...int32) bool {
	return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool {
		return slices.Contains(numbers, port.ContainerPort) && (port.Protocol == "" || port.Protocol == corev1.ProtocolTCP)
	})
}

// celHasTCPPort is [hasTCPPort] in CEL, for the container c.
func celHasTCPPort(numbers ...int32) string {
	list := strings.ReplaceAll(fmt.Sprint(numbers), " ", ", ")
	return `has(c.ports) && c.ports.exists(p, p.containerPort in ` + list + ` && (!has(p.protocol) || p.protocol == 'TCP'))`
}

// containerRule denies pods in which any container meets the condition.
func containerRule(is func(p *pod, c *corev1.Container) bool, when, cel, message string) rule {
	return rule{
		refuses: func(p *pod) (string, bool) {
			for _, c := range p.containers() {
				if is(p, &c) {
					return c.Name, true
				}
			}
			return "", false
		},
		cel:       when + celAll + ".exists(c, " + cel + ")",
		container: celAll + ".filter(c, " + cel + ")[0].name",
		message:   message,
	}
}

// podRule denies pods that meet the condition.
func podRule(is func(p *pod) bool, cel, message string) rule {
	return rule{refuses: func(p *pod) (string, bool) { return "", is(p) }, cel: cel, message: message}
}

// CEL expressions for the rules.
var (
	celEvery       = `((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers)`
	celAll         = celEvery + `.filter(c, c.name != ` + quote(Container) + `)`
	celEnvoy       = `variables.mode == ` + quote(Envoy) + ` && `
	celGRPC        = `variables.mode == ` + quote(GRPC) + ` && `
	celVolume      = `(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ` + quote(Volume) + `))`
	celContainer   = celEvery + `.exists(c, c.name == ` + quote(Container) + `)`
	celNotInjected = `!` + celVolume + ` && `
)

// rules returns the rules in the order in which they are checked.
func rules(port uint16) []rule {
	list := []rule{
		podRule(
			func(p *pod) bool { return p.mode != Envoy && p.mode != GRPC },
			`!(variables.mode in ['envoy', 'grpc'])`,
			"invalid label "+Label+": must be one of envoy, grpc, false"),
		podRule(
			func(p *pod) bool {
				return p.Spec.OS != nil && p.Spec.OS.Name == corev1.Windows || p.Spec.NodeSelector[corev1.LabelOSStable] == "windows"
			},
			`object.spec.?os.name.orValue('') == 'windows' || object.spec.?nodeSelector[?'kubernetes.io/os'].orValue('') == 'windows'`,
			"the pod targets Windows nodes, which have no agent"),
		podRule(
			func(p *pod) bool { return p.mode == Envoy && p.Spec.HostNetwork },
			celEnvoy+`has(object.spec.hostNetwork) && object.spec.hostNetwork`,
			fmt.Sprintf("the pod uses hostNetwork, so its sidecar would bind ports %d and %d on the node: "+
				"set the %s label to \"false\", or to grpc, which needs no ports", port, ReadyPort, Label)),
		podRule(
			func(p *pod) bool {
				return p.mode == Envoy && p.Spec.PodNetwork != nil && *p.Spec.PodNetwork == corev1.PodNetworkIsolated
			},
			// Before Kubernetes 1.38, the schema lacks the field.
			celEnvoy+`dyn(object.spec).?podNetwork.orValue('') == 'Isolated'`,
			"the pod's network is isolated, which forbids the sidecar's probes: set the "+Label+` label to "false"`),
		podRule(
			func(p *pod) bool {
				return p.mode == Envoy && p.isInjected() != p.hasContainer(Container) || p.mode == GRPC && p.hasContainer(Container)
			},
			celEnvoy+celVolume+` != `+celContainer+` || `+celGRPC+celContainer,
			fmt.Sprintf("the pod is partially injected, or injected in a mode that does not match its label: remove container %s and volume %s", Container, Volume)),
		containerRule(
			func(p *pod, c *corev1.Container) bool {
				return p.mode == Envoy && hasTCPPort(c, int32(port), ReadyPort, redirection.RoutedPort)
			},
			celEnvoy,
			celHasTCPPort(int32(port), ReadyPort, redirection.RoutedPort),
			fmt.Sprintf("container %%s uses port %d, %d or %d, which are reserved for the sidecar", port, ReadyPort, redirection.RoutedPort)),
		podRule(
			func(p *pod) bool {
				return p.mode == Envoy && p.Spec.SecurityContext != nil && p.Spec.SecurityContext.RunAsUser != nil && *p.Spec.SecurityContext.RunAsUser == UID
			},
			celEnvoy+fmt.Sprintf(`object.spec.?securityContext.runAsUser.orValue(-1) == %d`, UID),
			fmt.Sprintf("the pod runs as user %d, which is reserved for the sidecar", UID)),
		containerRule(
			func(p *pod, c *corev1.Container) bool {
				return p.mode == Envoy && c.SecurityContext != nil && c.SecurityContext.RunAsUser != nil && *c.SecurityContext.RunAsUser == UID
			},
			celEnvoy,
			fmt.Sprintf(`c.?securityContext.runAsUser.orValue(-1) == %d`, UID),
			fmt.Sprintf("container %%s runs as user %d, which is reserved for the sidecar", UID)),
		containerRule(
			func(p *pod, c *corev1.Container) bool {
				return p.mode == GRPC && !p.isInjected() && slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == grpcConfig || e.Name == grpcFile })
			},
			celGRPC+celNotInjected,
			`has(c.env) && c.env.exists(e, e.name in [`+quote(grpcConfig)+`, `+quote(grpcFile)+`])`,
			"container %s already sets "+grpcConfig+" or "+grpcFile),
		containerRule(
			func(p *pod, c *corev1.Container) bool {
				return p.mode == GRPC && !p.isInjected() && slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == socketDir })
			},
			celGRPC+celNotInjected,
			`has(c.volumeMounts) && c.volumeMounts.exists(m, m.mountPath == `+quote(socketDir)+`)`,
			"container %s already has a mount at "+socketDir),
		podRule(
			func(p *pod) bool { return p.connection != Socket && p.connection != TLS },
			`!(variables.connection in [`+quote(Socket)+`, `+quote(TLS)+`])`,
			"invalid annotation "+ConnectionAnnotation+" on the pod or its namespace: must be "+Socket+" or "+TLS),
		podRule(
			func(p *pod) bool {
				image, ok := p.Annotations[imageAnnotation]
				return ok && !imageForm.MatchString(image)
			},
			`!object.metadata.?annotations[?`+quote(imageAnnotation)+`].orValue('x').matches(`+quote(imageForm.String())+`)`,
			"invalid annotation "+imageAnnotation+": must be an image reference"),
	}
	list = append(list, sandboxRule())
	list = append(list, resourceRules()...)
	for _, m := range meshes {
		list = append(list, podRule(m.refuses, m.cel(), m.podMessage()))
	}
	return list
}

// imageForm accepts any image reference without whitespace. The kubelet reports other errors.
var imageForm = regexp.MustCompile(`^[^\s]+$`)

func anyOf(marks []mark, object string) string {
	return strings.Join(mapped(marks, func(m mark) string { return m.cel(object) }), " || ")
}

// refusal returns the reason that the pod cannot be injected, or "". namespace is nil if unknown.
func (p *pod) refusal(namespace *corev1.Namespace) string {
	if why := p.firstRefusal(rules(p.port)); why != "" || namespace == nil {
		return why
	}
	for _, m := range meshes {
		if m.byNamespace(p, namespace.Labels, namespace.Annotations) {
			return m.namespaceMessage()
		}
	}
	return ""
}

// firstRefusal returns the message of the first rule that denies the pod, or "".
func (p *pod) firstRefusal(list []rule) string {
	for _, r := range list {
		if container, yes := r.refuses(p); yes {
			return strings.ReplaceAll(r.message, "%s", container)
		}
	}
	return ""
}

// quote returns s as a CEL string literal.
func quote(s string) string {
	q := strconv.Quote(s)
	return "'" + strings.ReplaceAll(strings.ReplaceAll(q[1:len(q)-1], `\"`, `"`), "'", `\'`) + "'"
}

// Injected reports whether the pod was injected, in any mode.
func Injected(p *corev1.Pod) bool {
	return (&pod{PodTemplateSpec: corev1.PodTemplateSpec{Spec: p.Spec}}).isInjected()
}
