//go:build integration

package tlsclients_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/xds" // dials xds:///

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// applicationEnv makes the test binary act as a proxyless gRPC client. It needs its own process, because gRPC reads its
// environment at startup.
const applicationEnv = "E2E_TLS_APPLICATION"

func TestMain(m *testing.M) { testbed.Main(m, testbed.Role{Env: applicationEnv, Run: runApplication}) }

// runApplication makes a call for each input line "probe xds:///SERVICE PATH" and prints the responding pod. The client
// in tools/pins/grpcio has the same commands.
func runApplication(string) {
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		target := strings.Fields(in.Text())[1]
		who, err := callOnce(target)
		if err != nil {
			fmt.Printf("%.2000q\n", err.Error())
			continue
		}
		fmt.Println("ok", who)
	}
}

// callOnce leaves the connection open, so that the client stays connected to the agent.
func callOnce(target string) (string, error) {
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), testbed.Timeout)
	defer cancel()
	return demo.Say(ctx, conn, strings.TrimPrefix(target, "xds:///"))
}
