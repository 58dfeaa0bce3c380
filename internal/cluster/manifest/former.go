package manifest

import (
	"reflect"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// FormerSession has the fields of a route's sessionPersistence that Gateway API 1.7 replaced. They remain valid in
// files, and in clusters with older CRDs.
type FormerSession struct {
	SessionName  string `json:"sessionName"`
	CookieConfig struct {
		LifetimeType gatewayv1.CookieLifetimeType `json:"lifetimeType"`
	} `json:"cookieConfig"`
}

// formerFields maps an API type to a struct with the fields that it no longer has.
var formerFields = map[reflect.Type]reflect.Type{
	reflect.TypeFor[gatewayv1.SessionPersistence](): reflect.TypeFor[FormerSession](),
}
