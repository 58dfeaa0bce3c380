// Package protocol has what the controller, the agents and injected pods must agree on.
//
//	pod ── ADS, TLS, token ──▶ agent ── HTTPS, its own token ──▶ controller ── TokenReview ──▶ API server
//
// The controller has a CA. Its certificate is in a ConfigMap of each namespace, and the CA signs
// the certificates of agents and of the controller itself.
package protocol

import "time"

const (
	// Audience is the audience of the projected tokens by which pods and agents authenticate.
	Audience = "fingerpost"

	// CAName is the name of the Secret with the CA (type kubernetes.io/tls, in the controller's namespace),
	// and of the ConfigMaps with its certificate alone.
	CAName = "fingerpost-ca"
	// CAKey is the key of these ConfigMaps, and the name of the file that a pod sees.
	CAKey = "ca.crt"
	// SigningCAName is the name of the Secret in which controllers keep a copy of the CA that signs.
	SigningCAName = "fingerpost-ca-signing"

	// ControllerName is the name of the controller's Deployment, Service and service account. The DNS name
	// of its certificate is ControllerName.NAMESPACE.svc.
	ControllerName = "fingerpost-controller"
	// WebhookName is the name of the MutatingWebhookConfiguration.
	WebhookName = "fingerpost-inject"
	// ControllerPort is the port of the controller's pods; its Service has port 443.
	ControllerPort = 9644

	// AgentPort is the port of a node's addresses at which its agent answers clients by TLS.
	AgentPort = 9643
	// UnknownServerName is the TLS server name by which sidecars send the calls for which they have no cluster.
	// Without a server name, or with another one, AgentPort serves ADS.
	UnknownServerName = "unknown.fingerpost"

	// AgentDir is where an agent has its own token for the controller, in the file TokenKey, and the CA's
	// certificate, in the file CAKey.
	AgentDir = "/var/run/secrets/fingerpost"
	// TokenKey is the name of the file with the projected token, of agents and of pods.
	TokenKey = "token"

	// PartOfLabel is on all objects of Fingerpost, with the value PartOf, also on those that the controller creates.
	PartOfLabel = "app.kubernetes.io/part-of"
	PartOf      = "fingerpost"
)

// ServerName returns the DNS name of the controller of a namespace, which is in its certificate.
func ServerName(namespace string) string { return ControllerName + "." + namespace + ".svc" }

// The paths of the controller's HTTPS server. Agents post JSON to all but the last, with their own token as
// "Authorization: Bearer TOKEN". An error is a text with a status other than 200.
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

// PodIdentity says to which pod a token is bound, as the API server answers it.
type PodIdentity struct {
	Namespace      string    `json:"namespace"`
	Pod            string    `json:"pod"`
	UID            string    `json:"uid"`
	ServiceAccount string    `json:"serviceAccount"`
	Node           string    `json:"node"`
	Expires        time.Time `json:"expires"` // of the token
}

// CertificateRequest has the public key for which an agent needs a certificate. The controller sets all names.
type CertificateRequest struct {
	CSR []byte `json:"csr"` // PKCS#10, DER
}

// Certificate is a certificate with the CAs that clients trust.
type Certificate struct {
	Chain  []byte `json:"chain"`  // PEM, the leaf first
	Bundle []byte `json:"bundle"` // PEM
}

// PodCertificateRequest asks for the certificate of a pod of the agent's node. The controller sets all names.
type PodCertificateRequest struct {
	Token string `json:"token"` // of the pod
	UID   string `json:"uid"`   // of the pod that the sidecar claims to be; the token must be bound to it
	CSR   []byte `json:"csr"`   // PKCS#10, DER
}

// TrustRequest says which CAs the sidecars of an agent trust. Each agent sends one every [TrustInterval].
type TrustRequest struct {
	Bundle []byte `json:"bundle"` // as in an earlier [Trust]; empty if the agent has none
}

// Trust has the CAs that sidecars must trust.
type Trust struct {
	Bundle   []byte        `json:"bundle"`   // PEM
	Lifetime time.Duration `json:"lifetime"` // of the certificates of pods
}

// TrustInterval is how often an agent asks for the CAs.
const TrustInterval = 5 * time.Second
