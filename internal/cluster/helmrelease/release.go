// Package helmrelease decodes the Secrets in which Helm stores its releases.
package helmrelease

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"io"

	corev1 "k8s.io/api/core/v1"
)

// Selector is the label selector for the Secrets of all releases.
const Selector = "owner=helm"

// Chart identifies the top-level chart of a release.
type Chart struct{ Name, Version string }

// IsFingerpost reports whether the chart is Fingerpost's own, rather than a chart that has it as a dependency.
func (c Chart) IsFingerpost() bool { return c.Name == "fingerpost" }

// ChartOf returns the chart of a release, which is stored as base64-encoded gzipped JSON. It returns the zero value if
// the Secret cannot be decoded.
func ChartOf(s *corev1.Secret) Chart {
	const maxRelease = 64 << 20
	unpacked, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(s.Data["release"])))
	if err != nil {
		return Chart{}
	}
	var r struct{ Chart struct{ Metadata Chart } }
	if err := json.NewDecoder(io.LimitReader(unpacked, maxRelease)).Decode(&r); err != nil {
		return Chart{}
	}
	return r.Chart.Metadata
}
