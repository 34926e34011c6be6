// Lists pods from Go. docs/how-to/clients.md shows how to build it, and how to get credentials.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	apiv1 "orchestra.dev/pb/api/v1"
)

func main() {
	// Every master's certificate has the name orchestra.cluster.
	tls, err := credentials.NewClientTLSFromFile(os.Getenv("ORCHESTRA_CA_FILE"), "orchestra.cluster")
	if err != nil {
		log.Fatalf("ORCHESTRA_CA_FILE: %v", err)
	}
	connection, err := grpc.NewClient(os.Getenv("ORCHESTRA_SERVER"), grpc.WithTransportCredentials(tls))
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+os.Getenv("ORCHESTRA_TOKEN"))

	objects := apiv1.NewObjectsClient(connection)
	request := &apiv1.ListRequest{Kind: apiv1.Kind_POD, Namespace: "default"}
	for {
		page, err := objects.List(ctx, request)
		if err != nil {
			log.Fatal(err)
		}
		for _, item := range page.Items {
			pod := item.GetPod()
			fmt.Println(pod.GetMetadata().GetName(), pod.GetStatus().GetPhase(), pod.GetSpec().GetNodeName())
		}
		if request.Continue = page.GetMetadata().GetContinue(); request.Continue == "" {
			return
		}
	}
}
