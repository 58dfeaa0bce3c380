package injection

import (
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// IsSandboxed reports whether injection treats a RuntimeClass as a sandboxed runtime, such as gVisor or Kata
// Containers. Such pods cannot connect to the agent's sockets, and eBPF does not see their connections.
func IsSandboxed(runtimeClassName string) bool {
	return wellknown.SandboxedClass.MatchString(runtimeClassName)
}

// isSandboxed reports whether the pod has a sandboxed runtime. A pod that explicitly selects the socket overrides the
// detection.
func (p *pod) isSandboxed() bool {
	return p.Spec.RuntimeClassName != nil && IsSandboxed(*p.Spec.RuntimeClassName) && p.Annotations[ConnectionAnnotation] != Socket
}

var celSandboxed = `object.spec.?runtimeClassName.orValue('').matches(` + quote(wellknown.SandboxedClass.String()) + `) && ` +
	`object.metadata.?annotations[?` + quote(ConnectionAnnotation) + `].orValue('') != ` + quote(Socket)

// isStrict reports whether the pod's sidecar would be in strict mode.
func (p *pod) isStrict() bool { return p.mode == Envoy && p.tls == mtls.Strict }

var celStrict = `(` + celEnvoy + celTLS + ` == ` + quote(mtls.Strict) + `)`

// sandboxRule denies pods that would wait forever for the agent's socket. It leaves strict pods to
// [strictSandboxRule], so that they do not start in plaintext.
func sandboxRule() rule {
	return podRule(
		func(p *pod) bool { return p.isSandboxed() && p.connection == Socket && !p.isStrict() },
		celSandboxed+` && variables.connection == `+quote(Socket)+` && !`+celStrict,
		"the pod uses a sandboxed runtime, which cannot reach the agent's socket: set the "+Label+" label to \"false\", "+
			"or the annotation "+ConnectionAnnotation+" to "+TLS)
}

func strictSandboxRule() rule {
	return podRule(
		func(p *pod) bool { return p.isSandboxed() && p.isStrict() },
		celSandboxed+` && `+celStrict,
		"the pod uses a sandboxed runtime, in which strict mode cannot be enforced: set the "+Label+" label to \"false\" "+
			"and the "+mtls.Label+" label to "+mtls.Disabled+", or use another runtime")
}
