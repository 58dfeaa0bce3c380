//go:build integration

package endings_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// goPeerEnv makes the test binary run as the [peer] for grpc-go.
const goPeerEnv = "E2E_ENDINGS_PEER"

func runGoPeer(string) {
	if os.Args[1] == "server" {
		runGoServer(os.Args[2], number(os.Args[3]))
	} else {
		runGoClient()
	}
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return n
}

func message(index, size int) *[]byte { return new(bytes.Repeat([]byte{byte(index % 251)}, size)) }

// bytesCodec encodes a *[]byte as itself.
type bytesCodec struct{}

func (bytesCodec) Name() string { return "proto" }

func (bytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (bytesCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// receiveAll returns the number of messages, or -1 if one is wrong, and the error that ended them.
func receiveAll(stream interface{ RecvMsg(any) error }, size int, each func(count int)) (count int, err error) {
	for {
		var got []byte
		if err := stream.RecvMsg(&got); err != nil {
			return count, err
		}
		if count >= 0 && bytes.Equal(got, *message(count, size)) {
			count++
		} else {
			count = -1
		}
		each(count)
	}
}

func runGoServer(port string, ageMs int) {
	server := grpc.NewServer(
		grpc.ForceServerCodecV2(bytesCodec{}),
		grpc.UnknownServiceHandler(serveCall),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: time.Duration(ageMs) * time.Millisecond}),
	)
	l, err := net.Listen("tcp", ":"+port)
	if err != nil {
		log.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	fmt.Println("server ready")
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		if commands.Text() == "stop" {
			server.GracefulStop()
		} else {
			server.Stop()
		}
	}
}

func serveCall(_ any, stream grpc.ServerStream) error {
	plans := metadata.ValueFromIncomingContext(stream.Context(), "plan")
	if len(plans) == 0 {
		return status.Error(codes.Unimplemented, "no plan")
	}
	plan := strings.Fields(plans[0])
	id, responses, size, awaited, then := plan[0], number(plan[1]), number(plan[2]), number(plan[3]), plan[4]
	fmt.Println(id, "started")
	if then == "hold" {
		context.AfterFunc(stream.Context(), func() { fmt.Println(id, "canceled") })
	}
	if awaited >= 0 {
		time.Sleep(100 * time.Millisecond)
		if count, _ := receiveAll(stream, size, func(int) {}); count != awaited {
			return status.Errorf(codes.DataLoss, "got %d requests", count)
		}
	}
	for i := range responses {
		if err := stream.SendMsg(message(i, size)); err != nil {
			return err
		}
	}
	switch then {
	case "fail":
		return status.Error(codes.Aborted, "as planned")
	case "hold":
		<-stream.Context().Done()
		return status.FromContextError(stream.Context().Err()).Err()
	}
	return nil
}

func runGoClient() {
	actions := map[string]func(){}
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		words := strings.Fields(commands.Text())
		id := words[0]
		if words[1] != "call" {
			actions[id+words[1]]()
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(number(words[3]))*time.Millisecond)
		mayRead := make(chan struct{})
		actions[id+"cancel"] = cancel
		actions[id+"read"] = func() { close(mayRead) }
		go func() {
			defer cancel()
			count, err := makeCall(ctx, words, mayRead)
			if errors.Is(err, io.EOF) {
				err = nil
			}
			fmt.Println(id, "end", int(status.Code(err)), count)
		}()
	}
}

func makeCall(ctx context.Context, words []string, mayRead <-chan struct{}) (count int, err error) {
	id, target, requests, halfCloses, plan := words[0], words[2], number(words[4]), words[5] == "true", words[6:]
	responses, size := number(plan[0]), number(plan[1])
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, "plan", id+" "+strings.Join(plan, " "))
	description := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := conn.NewStream(ctx, description, methodPath, grpc.ForceCodecV2(bytesCodec{}))
	if err != nil {
		return 0, err
	}
	go func() {
		for i := range requests {
			if stream.SendMsg(message(i, size)) != nil {
				return
			}
		}
		if halfCloses {
			_ = stream.CloseSend()
		}
	}()
	<-mayRead
	return receiveAll(stream, size, func(count int) {
		if count == responses {
			fmt.Println(id, "all")
		}
	})
}
