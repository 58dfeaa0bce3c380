package annotations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

const domain = "fingerpost.dev"

// Place is a set of kinds of objects that can have a label or annotation.
type Place uint8

// The places. OnPod includes pod templates.
const (
	OnPod Place = 1 << iota
	OnWorkload
	OnService
	OnNamespace
	OnRoute       // no key is valid there
	onJobTemplate // of a CronJob; no key is valid there
)

var placeNames = map[Place]string{
	OnPod: "pod", OnWorkload: "workload", OnService: "Service", OnNamespace: "Namespace",
	OnRoute: "route", onJobTemplate: "Job template",
}

// Form is "label" or "annotation".
type Form string

// The forms of a key.
const (
	Label      Form = "label"
	Annotation Form = "annotation"
)

// Key is a label or annotation that users set.
type Key struct {
	Name string
	Form Form
	On   Place
	// values lists the valid values. It is nil if any value is valid, or if the reader of the key reports errors.
	values   []string
	resource *Resource // set if the value is a quantity
}

// Keys lists every label and annotation that users set. It must not be modified.
var Keys = []Key{
	{Name: prefix + "inject", Form: Label, On: OnPod | OnWorkload | OnNamespace, values: []string{"envoy", "grpc", "false"}},
	{Name: prefix + "tls", Form: Label, On: OnPod | OnWorkload | OnNamespace, values: []string{"permissive", "strict", "disabled"}},

	{Name: Collect, Form: Annotation, On: OnPod | OnNamespace, values: []string{"true", "false"}},
	{Name: GRPCPort, Form: Annotation, On: OnPod},
	{Name: Upstreams, Form: Annotation, On: OnPod},
	{Name: PlaintextPorts, Form: Annotation, On: OnPod},
	{Name: ExcludePorts, Form: Annotation, On: OnPod},
	{Name: IdentityPorts, Form: Annotation, On: OnPod},
	{Name: RateLimits, Form: Annotation, On: OnPod},

	{Name: BalanceHeadless, Form: Annotation, On: OnService, values: []string{"true", "false"}},

	// Most Services cannot use these; see [ReadService].
	{Name: Services, Form: Annotation, On: OnPod | OnService},
	{Name: Export, Form: Annotation, On: OnPod | OnService},
	{Name: Locality, Form: Annotation, On: OnPod | OnService},
	{Name: RetryOn, Form: Annotation, On: OnPod | OnService},
	{Name: NumRetries, Form: Annotation, On: OnPod | OnService},
	{Name: RetryBudget, Form: Annotation, On: OnPod | OnService},
	{Name: MaxRequests, Form: Annotation, On: OnPod | OnService},
	{Name: ConnectTimeout, Form: Annotation, On: OnPod | OnService},
	{Name: HTTPIdleTimeout, Form: Annotation, On: OnPod | OnService},
	{Name: StreamsPerConnection, Form: Annotation, On: OnPod | OnService},
	{Name: Keepalive, Form: Annotation, On: OnPod | OnService},
	{Name: OutlierDetection, Form: Annotation, On: OnPod | OnService},
	{Name: WaitForReady, Form: Annotation, On: OnPod | OnService},
	{Name: LoadBalancer, Form: Annotation, On: OnPod | OnService},
	{Name: SlowStart, Form: Annotation, On: OnPod | OnService},
	{Name: HedgeDelay, Form: Annotation, On: OnPod | OnService},
	{Name: IdempotentMethods, Form: Annotation, On: OnPod | OnService},
	{Name: LoadShedding, Form: Annotation, On: OnPod | OnService},

	// Injection reads these.
	{Name: prefix + "agent-connection", Form: Annotation, On: OnPod | OnNamespace, values: []string{"socket", "tls"}},
	{Name: prefix + "sidecar-image", Form: Annotation, On: OnPod},
	{Name: Concurrency, Form: Annotation, On: OnPod | OnNamespace},
	{Name: prefix + "sidecar-cpu-request", Form: Annotation, On: OnPod | OnNamespace, resource: CPU},
	{Name: prefix + "sidecar-memory-request", Form: Annotation, On: OnPod | OnNamespace, resource: Memory},
	{Name: prefix + "sidecar-cpu-limit", Form: Annotation, On: OnPod | OnNamespace, resource: CPU},
	{Name: prefix + "sidecar-memory-limit", Form: Annotation, On: OnPod | OnNamespace, resource: Memory},
}

// Managed lists the keys that Fingerpost sets on pods and workloads. Controllers copy them to other objects, so they are
// accepted anywhere. It must not be modified.
var Managed = []string{
	Peer, BootstrapVersion, prefix + "bpf",
	prefix + "inject-template", prefix + "inject-rollback", prefix + "tls-template", prefix + "tls-rollback",
}

// WhyIgnored returns why a label or annotation has no effect in one place, and how to fix it. It returns "" for a valid
// key and for the keys of other software. It does not check the values that [Values] parses. The result does not alias
// the arguments.
func WhyIgnored(on Place, form Form, name, value string) string {
	short, isOurs := strings.CutPrefix(name, prefix)
	if !isOurs {
		if short = afterMisspeltPrefix(name); short == "" {
			return ""
		}
	}
	i := slices.IndexFunc(Keys, func(k Key) bool { return k.Name == name })
	switch {
	case i >= 0:
		return Keys[i].whyIgnored(on, form, value)
	case slices.Contains(Managed, name):
		return ""
	}
	meant := closestKey(short)
	if meant == nil && !isOurs {
		return ""
	}
	text := fmt.Sprintf("unknown %s %s has no effect", form, format.Truncate(name, 320))
	if isCallTimeout(short) {
		return text + ": to limit the duration of calls, set a deadline in the client or timeouts.request in an HTTPRoute"
	}
	if meant == nil {
		return text
	}
	text += "; did you mean "
	if meant.Form != form {
		text += "the " + string(meant.Form) + " "
	}
	if text += meant.Name; meant.On&on == 0 {
		text += " on " + meant.usualPlace()
	}
	return text + "?"
}

// isCallTimeout matches likely names for a call timeout. No annotation sets one, and [ConnectTimeout] is no substitute.
var isCallTimeout = regexp.MustCompile(`(?i)^((call|grpc|request|response|route|rpc)[-_]?)?(timeout|deadline)s?$`).MatchString

func (k *Key) usualPlace() string {
	if k.On == OnService {
		return "the Service"
	}
	return "the pod template"
}

func (k *Key) whyIgnored(on Place, form Form, value string) string {
	switch {
	case form != k.Form:
		article := map[Form]string{Label: "a label", Annotation: "an annotation"}
		text := fmt.Sprintf("%s has no effect as %s: set it as %s", k.Name, article[form], article[k.Form])
		if k.On&on == 0 {
			text += " on " + k.usualPlace()
		}
		return text
	case k.On&on == 0:
		return fmt.Sprintf("%s %s has no effect on the %s: move it to %s", form, k.Name, placeNames[on], k.usualPlace())
	case on == OnPod && k.Name == Collect: // [Values.ReadPod] reports its errors
	case k.values != nil && !slices.Contains(k.values, value) && (value != "" || form != Label): // an empty label counts as absent
		return fmt.Sprintf("%s %s has the invalid value %.70q: must be one of %s%s",
			form, k.Name, value, strings.Join(k.values, ", "), suggest.DidYouMean(format.Truncate(value, 70), k.values))
	case k.Name == Concurrency && !ConcurrencyForm.MatchString(value):
		return IgnoredConcurrency
	case k.resource != nil && !k.resource.Accepts(value):
		return k.resource.Ignored(k.Name)
	}
	return ""
}

// afterMisspeltPrefix returns the rest of a key whose prefix resembles Fingerpost's, as in fingerpost.io/tls,
// fingerpots.dev/tls or fingerpost.dev.tls. It returns "" for other keys, and is fast because it sees the keys of all pods.
func afterMisspeltPrefix(name string) string {
	const product = "fingerpost"
	host, rest, hasSlash := strings.Cut(name, "/")
	if !hasSlash {
		if len(name) <= len(prefix) || !strings.EqualFold(name[:len(product)], product) {
			return ""
		}
		return strings.TrimLeft(strings.TrimPrefix(name[len(product)+1:], "dev"), ".-_")
	}
	for label := range strings.SplitSeq(host, ".") {
		if len(label) >= len(product)-1 && (suggest.IsMisspelt(label, product) || suggest.IsMisspelt(label, domain)) {
			return rest
		}
	}
	return ""
}

// closestKey returns the key that was most likely meant by a name without its prefix, or nil.
func closestKey(name string) *Key {
	name = strings.ToLower(format.Truncate(name, 70))
	names := make([]string, len(Keys))
	for i, k := range Keys {
		names[i] = strings.TrimPrefix(k.Name, prefix)
	}
	i := slices.Index(names, name)
	if i < 0 {
		i = slices.Index(names, suggest.Closest(name, names))
	}
	if i < 0 { // a typo in a very short name, or a word too many or too few, as in tls-mode or cpu-limit
		i = slices.IndexFunc(names, func(n string) bool {
			return suggest.IsMisspelt(name, n) || strings.HasPrefix(name, n) ||
				strings.HasSuffix(name, "-"+n) || strings.HasSuffix(n, "-"+name)
		})
	}
	if i < 0 {
		return nil
	}
	return &Keys[i]
}
