package view

import (
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// objectHeader has the fields that turn a row or response of the admin API into a Kubernetes object.
type objectHeader struct {
	metav1.TypeMeta
	Metadata *metav1.ObjectMeta `json:"metadata,omitempty"`
}

func newHeader(kind string, metadata *metav1.ObjectMeta) objectHeader {
	return objectHeader{metav1.TypeMeta{APIVersion: groupVersion, Kind: kind}, metadata}
}

func withoutHeader(object json.RawMessage) (json.RawMessage, error) {
	return adminapi.Omit(object, "apiVersion", "kind", "metadata")
}
