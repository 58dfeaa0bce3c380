//go:build integration

package daemonset_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// checkPush checks that a registry serves a pushed archive under the digest that a release announces and signs.
func checkPush(t *testing.T, archive string) {
	address := fmt.Sprint("127.0.0.1:", rig.FreePort(t))
	program, config := rig.Registry(t, address)
	registry, err := rig.Start(t.TempDir(), "registry", program, "serve", config)
	must(t, err)
	defer registry.Kill()

	var index struct{ Manifests []descriptor }
	decode(t, unpackedFile(t, archive)["index.json"], &index)
	request, err := http.NewRequest(http.MethodHead, "http://"+address+"/v2/fingerpost/manifests/v1", nil)
	must(t, err)
	request.Header.Set("Accept", index.Manifests[0].MediaType)
	request.Close = true
	var digest string
	readDigest := func() error {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		digest = response.Header.Get("Docker-Content-Digest")
		return response.Body.Close()
	}
	rig.Eventually(t, timeout, readDigest)
	rig.PushImage(t, archive, address+"/fingerpost:v1")
	must(t, readDigest())
	if want := index.Manifests[0].Digest; digest != want {
		t.Errorf("the registry has the digest %q, want %s", digest, want)
	}
}
