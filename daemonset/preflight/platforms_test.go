package preflight_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
)

func TestInstallImageNeedsATagOrDigest(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("0", 64)
	for image, isValid := range map[string]bool{
		"fingerpost:v1": true, "localhost:5000/a/b:1": true, "a/b" + digest: true, "a/b:v1" + digest: true,
		"fingerpost": false, "localhost:5000/a": false, "a/b:v1,c=d": false, "a b:v1": false, "a/b@sha256:0": false,
	} {
		if err := (preflight.Shell{Image: image}).Validate(); (err == nil) != isValid {
			t.Errorf("%s: %v", image, err)
		}
	}
}
