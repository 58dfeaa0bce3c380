//go:build integration

package collect_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

// grpc-go#3399: the proxy of the environment must not be used.
func TestIPv6(t *testing.T) {
	l := listen(t, "[::1]:0")
	serveOn(t, l, app(v1))
	checkResult(t, mustReflect(t, l), nodecache.PortServes, appServices...)
}
