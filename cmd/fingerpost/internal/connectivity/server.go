package connectivity

import (
	"context"
	"net"
	"strconv"

	"github.com/fingerpost/fingerpost/demo"
)

const (
	// Service is the gRPC service of the server.
	Service = "fingerpost.test.v1.Echo"
	// Port is the port of the server's pods and of its Service.
	Port = 50051
)

// Serve runs the server at an address until the context ends. It answers with its name.
func Serve(ctx context.Context, name, address string) error {
	s, err := demo.StartSample(name, net.JoinHostPort(address, strconv.Itoa(Port)), []string{Service})
	if err != nil {
		return err
	}
	<-ctx.Done()
	s.Stop()
	return nil
}
