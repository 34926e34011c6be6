// Command interop runs gRPC's public interoperability cases with grpc-go.
//
//	interop serve                 prints its port, and serves until its standard input ends
//	interop call ADDRESS CASE...  prints each case that passes, and ends at the first that fails
//
// The cases: https://github.com/grpc/grpc/blob/master/doc/interop-test-descriptions.md
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/interop"
	pb "google.golang.org/grpc/interop/grpc_testing"
)

type check func(context.Context, pb.TestServiceClient, ...grpc.CallOption)

var checks = map[string]check{
	"empty_unary":                 interop.DoEmptyUnaryCall,
	"large_unary":                 interop.DoLargeUnaryCall,
	"client_streaming":            interop.DoClientStreaming,
	"server_streaming":            interop.DoServerStreaming,
	"ping_pong":                   interop.DoPingPong,
	"empty_stream":                interop.DoEmptyStream,
	"custom_metadata":             interop.DoCustomMetadata,
	"status_code_and_message":     interop.DoStatusCodeAndMessage,
	"special_status_message":      interop.DoSpecialStatusMessage,
	"cancel_after_begin":          interop.DoCancelAfterBegin,
	"cancel_after_first_response": interop.DoCancelAfterFirstResponse,
	"timeout_on_sleeping_server":  interop.DoTimeoutOnSleepingServer,
	// grpc-go compresses all messages of a call or none.
	"client_compressed_unary":     compressed(interop.DoLargeUnaryCall),
	"client_compressed_streaming": compressed(interop.DoClientStreaming),
}

func compressed(check check) check {
	return func(ctx context.Context, client pb.TestServiceClient, options ...grpc.CallOption) {
		check(ctx, client, append(options, grpc.UseCompressor(gzip.Name))...)
	}
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == "serve" {
		serve()
	} else if len(os.Args) > 3 && os.Args[1] == "call" {
		call(os.Args[2], os.Args[3:])
	} else {
		log.Fatal("usage: interop serve | interop call ADDRESS CASE...")
	}
}

func call(address string, names []string) {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, name := range names {
		switch check := checks[name]; {
		case check != nil:
			check(ctx, pb.NewTestServiceClient(connection))
		case name == "unimplemented_method":
			interop.DoUnimplementedMethod(ctx, connection)
		case name == "unimplemented_service":
			interop.DoUnimplementedService(ctx, pb.NewUnimplementedServiceClient(connection))
		default:
			log.Fatalf("unknown case: %s", name)
		}
		fmt.Println(name)
	}
}

func serve() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(compressResponse), grpc.StreamInterceptor(compressResponses))
	pb.RegisterTestServiceServer(server, interop.NewTestServer())
	go func() {
		if err := server.Serve(listener); err != nil {
			log.Fatal(err)
		}
	}()
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	io.Copy(io.Discard, os.Stdin)
}

// The test server of grpc-go does not look at what requests say about compression.

func compressResponse(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if simple, ok := request.(*pb.SimpleRequest); ok && simple.GetResponseCompressed().GetValue() {
		if err := grpc.SetSendCompressor(ctx, gzip.Name); err != nil {
			return nil, err
		}
	}
	return next(ctx, request)
}

func compressResponses(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return next(service, compressing{stream})
}

type compressing struct{ grpc.ServerStream }

func (stream compressing) RecvMsg(message any) error {
	err := stream.ServerStream.RecvMsg(message)
	if request, ok := message.(*pb.StreamingOutputCallRequest); ok && err == nil {
		for _, response := range request.ResponseParameters {
			if response.GetCompressed().GetValue() {
				return grpc.SetSendCompressor(stream.Context(), gzip.Name)
			}
		}
	}
	return err
}
