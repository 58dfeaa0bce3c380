// Command oldest is the grpc-go worker of the differential tests; test/e2e/internal/grpcworker/worker.go describes
// its commands. This module pins the oldest supported grpc-go. The test also builds this file with the main module's.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/dns"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	if os.Getenv("RESOLVE_FREELY") != "" {
		dns.SetMinResolutionInterval(100 * time.Millisecond)
	}
	conns := map[string]*grpc.ClientConn{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		args := strings.Fields(lines.Text())
		id, verb, target, path := args[0], args[1], args[2], args[3]
		if verb == "limited" {
			startLimited(id, conns, target, path, args[4], args[5], args[6:])
			continue
		}
		if conns[target] == nil {
			conns[target] = dial(target, "")
		}
		if verb == "watch" {
			go watch(id, conns[target], path)
		} else {
			go unary(id, conns[target], path, args[4:])
		}
	}
	for _, conn := range conns {
		_ = conn.Close()
	}
}

// dial returns a channel. methodConfig is an entry of the service config's list, or empty.
func dial(target, methodConfig string) *grpc.ClientConn {
	target, policy, hasPolicy := strings.Cut(target, "#")
	if !hasPolicy {
		policy = "round_robin"
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(
			fmt.Sprintf(`{"loadBalancingConfig": [{%q: {}}], "methodConfig": [%s]}`, policy, methodConfig)),
	}
	if addresses, ok := strings.CutPrefix(target, "ipv4:///"); ok {
		var state resolver.State
		for _, address := range strings.Split(addresses, ",") {
			state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
		}
		list := manual.NewBuilderWithScheme("ipv4")
		list.InitialState(state)
		options = append(options, grpc.WithResolvers(list))
	}
	conn, err := grpc.NewClient(target, options...)
	if err != nil {
		log.Fatal(err)
	}
	return conn
}

func unary(id string, conn *grpc.ClientConn, path string, headers []string) {
	deadline, err := time.ParseDuration(os.Getenv("DEADLINE_MS") + "ms")
	if err != nil {
		deadline = 20 * time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	for _, header := range headers {
		name, value, _ := strings.Cut(header, "=")
		ctx = metadata.AppendToOutgoingContext(ctx, name, value)
	}
	var pod wrapperspb.StringValue
	err = conn.Invoke(ctx, path, wrapperspb.String(""), &pod)
	respond(id, pod.GetValue(), err)
}

func watch(id string, conn *grpc.ClientConn, path string) {
	stream, err := conn.NewStream(context.Background(), &grpc.StreamDesc{ServerStreams: true}, path)
	if err != nil {
		respond(id, "", err)
		return
	}
	_ = stream.SendMsg(wrapperspb.String("")) // RecvMsg returns the error
	for err == nil {
		var pod wrapperspb.StringValue
		err = stream.RecvMsg(&pod)
		respond(id, pod.GetValue(), err)
	}
}

func startLimited(id string, conns map[string]*grpc.ClientConn, target, path, limit, ms string, headers []string) {
	timeout, err := time.ParseDuration(ms + "ms")
	if err != nil {
		log.Fatal(err)
	}
	methodConfig := ""
	if limit == "config" {
		methodConfig = fmt.Sprintf(`{"name": [{}], "timeout": "%gs"}`, timeout.Seconds())
	}
	key := target + methodConfig
	if conns[key] == nil {
		conns[key] = dial(target, methodConfig)
	}
	ctx := context.Background()
	for _, header := range headers {
		name, value, _ := strings.Cut(header, "=")
		ctx = metadata.AppendToOutgoingContext(ctx, name, value)
	}
	go limited(ctx, id, conns[key], path, limit, timeout)
}

func limited(ctx context.Context, id string, conn *grpc.ClientConn, path, limit string, timeout time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	switch limit {
	case "deadline":
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	case "cancel":
		defer time.AfterFunc(timeout, cancel).Stop()
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: strings.HasSuffix(path, "/Watch")}, path)
	if err == nil {
		_ = stream.SendMsg(wrapperspb.String("")) // RecvMsg returns the error
	}
	messages := 0
	for err == nil {
		err = stream.RecvMsg(&wrapperspb.StringValue{})
		if err == nil {
			messages++
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	fmt.Println(id, int(status.Code(err)), messages)
}

func respond(id, text string, err error) {
	if err != nil {
		text = strings.Join(strings.Fields(status.Convert(err).Message()), " ")
	}
	fmt.Println(id, int(status.Code(err)), text)
}
