package protocol

import (
	"encoding/base64"
	"encoding/json"
	"strings"
)

// MaxTokenLength is the maximum length of a service account token, in bytes.
const MaxTokenLength = 16 << 10

// Claims are the claims of a service account token.
type Claims struct {
	Expires    float64   `json:"exp"` // Unix time in seconds; 0 if the token never expires
	Audiences  audiences `json:"aud"`
	Kubernetes struct {
		Namespace string
		Pod       struct{ Name, UID string }
		Node      struct{ Name string }
	} `json:"kubernetes.io"`
}

// Pod returns "namespace/name" of the pod that the token is bound to.
func (c *Claims) Pod() string { return c.Kubernetes.Namespace + "/" + c.Kubernetes.Pod.Name }

// UnverifiedClaims decodes a JWT without verifying its signature. It returns false if the token is malformed or too
// long.
func UnverifiedClaims(token string) (Claims, bool) {
	if len(token) > MaxTokenLength {
		return Claims{}, false
	}
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return Claims{}, false
	}
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return Claims{}, false
	}
	var claims Claims
	if err := json.Unmarshal(text, &claims); err != nil {
		return Claims{}, false
	}
	return claims, true
}

// audiences is a string or a list of strings (RFC 7519, section 4.1.3).
type audiences []string

// UnmarshalJSON implements [json.Unmarshaler].
func (a *audiences) UnmarshalJSON(text []byte) error {
	var one string
	if json.Unmarshal(text, &one) == nil {
		*a = audiences{one}
		return nil
	}
	return json.Unmarshal(text, (*[]string)(a))
}
