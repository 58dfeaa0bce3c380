//go:build integration

package nodes_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"testing"

	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m, testbed.Role{Env: kubeletEnv, Run: beKubelet}) }

// kubeletEnv makes the test binary a kubelet that refuses every request, at the address in the value.
const kubeletEnv = "E2E_KUBELET"

func beKubelet(address string) {
	id, err := peer.NewIdentity("kubelet")
	if err == nil {
		l, listenErr := tls.Listen("tcp", address, &tls.Config{Certificates: []tls.Certificate{*id.Certificate()}})
		if err = listenErr; err == nil {
			fmt.Println("ready")
			// Observers end connections after the first byte, which is not worth a line each time.
			err = (&http.Server{Handler: http.NotFoundHandler(), ErrorLog: log.New(io.Discard, "", 0)}).Serve(l)
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
