// Package protocol defines the names, ports and messages that the controller, agents and injected pods share.
//
//	pod ── ADS, TLS, token ──▶ agent ── HTTPS, its own token ──▶ controller ── TokenReview ──▶ API server
//
// The controller runs a CA, which signs the certificates of agents and of the controller itself. The CA's certificate
// is published in a ConfigMap in every namespace.
package protocol

import (
	"encoding/json"
	"time"
)

const (
	// Audience is the audience of the projected tokens that authenticate pods and agents.
	Audience = "fingerpost"

	// CAName is the name of the CA Secret (type kubernetes.io/tls, in the controller's namespace), and of the
	// ConfigMaps that contain only the CA's certificate.
	CAName = "fingerpost-ca"
	// CAKey is the key of the certificate in these ConfigMaps, and its file name in pods.
	CAKey = "ca.crt"
	// SigningCAName is the name of the Secret with a copy of the CA that currently signs certificates.
	SigningCAName = "fingerpost-ca-signing"

	// ControllerName is the name of the controller's Deployment, Service and service account. The DNS name
	// of its certificate is ControllerName.NAMESPACE.svc.
	ControllerName = "fingerpost-controller"
	// ControllerAltName identifies the controller to agents if the CA's name constraints do not permit ControllerName.
	ControllerAltName = "controller.fingerpost"
	// WebhookName is the name of the MutatingWebhookConfiguration.
	WebhookName = "fingerpost-inject"
	// ControllerPort is the controller's default port. The chart sets another, and its Service has port 443.
	ControllerPort = 9644

	// AgentPort is the host port on which an agent serves xDS over TLS.
	AgentPort = 9643
	// UnknownServerName is the TLS server name that sidecars use for calls that match no cluster. For any other server
	// name, AgentPort serves ADS.
	UnknownServerName = "unknown.fingerpost"
	// ADSServerName is the TLS server name that sidecars use for ADS. Other clients send none.
	ADSServerName = "ads.fingerpost"
	// NodeURIPrefix, followed by an IP address, names a node in [Certificate.ForSidecars]. The host is the trust domain,
	// so that the CA needs no further name constraint. A DNS name could not contain an IPv6 address.
	NodeURIPrefix = "fingerpost://cluster.local/node/"

	// AgentDir is the directory with the agent's token for the controller (TokenKey) and the CA certificate (CAKey).
	AgentDir = "/var/run/secrets/fingerpost"
	// TokenKey is the file name of the projected token, in agents and in injected pods.
	TokenKey = "token"

	// PartOfLabel is set to PartOf on all Fingerpost objects, including those that the controller creates.
	PartOfLabel = "app.kubernetes.io/part-of"
	PartOf      = "fingerpost"
)

// ServerName returns the DNS name in the certificate of the controller in a namespace.
func ServerName(namespace string) string { return ControllerName + "." + namespace + ".svc" }

// Paths of the controller's HTTPS server. Agents POST JSON to all paths except the last, and authenticate with
// "Authorization: Bearer TOKEN". Errors are plain text with a status other than 200.
const (
	IdentifyPath       = "/agents/identify"        // Token → PodIdentity
	CertificatePath    = "/agents/certificate"     // CertificateRequest → Certificate
	PodCertificatePath = "/agents/pod-certificate" // PodCertificateRequest → Certificate
	TrustPath          = "/agents/trust"           // TrustRequest → Trust
	InjectPath         = "/inject"                 // the admission webhook: AdmissionReview → AdmissionReview
)

// Token is a projected service account token that a pod sent to its agent.
type Token struct {
	Token string `json:"token"`
}

// PodIdentity is the pod to which a token is bound, according to the API server.
type PodIdentity struct {
	Namespace      string    `json:"namespace"`
	Pod            string    `json:"pod"`
	UID            string    `json:"uid"`
	ServiceAccount string    `json:"serviceAccount"`
	Node           string    `json:"node"`
	Expires        time.Time `json:"expires"` // expiry of the token
}

// CertificateRequest requests an agent's serving certificate. The controller ignores the names in the CSR.
type CertificateRequest struct {
	CSR []byte `json:"csr"` // PKCS#10, DER
}

// Certificate is a signed certificate, with the CA bundle that clients trust.
type Certificate struct {
	Chain  []byte `json:"chain"`  // PEM, the leaf first
	Bundle []byte `json:"bundle"` // PEM
	// ForSidecars is a second certificate for an agent's key, in DER, with URIs in place of the IP addresses. It is set
	// only if the CA has IP address constraints, under which Envoy rejects every certificate with an IP address.
	ForSidecars []byte `json:"forSidecars,omitempty"`
}

// PodCertificateRequest requests the certificate of a pod on the agent's node. The controller ignores the names in the
// CSR.
type PodCertificateRequest struct {
	Token string `json:"token"` // the pod's token
	UID   string `json:"uid"`   // the pod UID that the sidecar claims; the token must be bound to it
	CSR   []byte `json:"csr"`   // PKCS#10, DER
}

// TrustRequest reports which CAs an agent's sidecars trust. Each agent sends one every [TrustInterval].
type TrustRequest struct {
	Bundle []byte `json:"bundle"` // as in an earlier [Trust]; empty if the agent has none
}

// Trust has the CAs that sidecars must trust.
type Trust struct {
	Bundle   []byte        `json:"bundle"`   // PEM
	Lifetime time.Duration `json:"lifetime"` // lifetime of pod certificates
}

// TrustInterval is the interval at which an agent polls the CA bundle.
const TrustInterval = 5 * time.Second

const (
	// SDSKey is the second key of the [CAName] ConfigMaps, and its file name in pods. It contains the CAKey bundle as a
	// secret discovery service (SDS) response. Envoy reloads SDS files when they change, but reads PEM files only at
	// startup.
	SDSKey = "sds.json"
	// SDSSecret is the name of the secret in that response.
	SDSSecret = "ca"
)

// BundleData returns the data of a [CAName] ConfigMap for a PEM bundle.
func BundleData(bundle []byte) map[string]string {
	type object = map[string]any
	text, err := json.Marshal(object{"resources": []object{{
		"@type":              "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
		"name":               SDSSecret,
		"validation_context": object{"trusted_ca": object{"inline_string": string(bundle)}},
	}}})
	if err != nil {
		panic(err) // maps of strings can always be encoded
	}
	return map[string]string{CAKey: string(bundle), SDSKey: string(text)}
}
