// An S3 server in memory that checks signatures: s3 BUCKET ACCESS-KEY SECRET-KEY.
// It prints its address on loopback and its certificate, and ends with its standard input.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os"

	"github.com/rclone/gofakes3"
	"github.com/rclone/gofakes3/s3mem"
)

// Like S3, and unlike s3mem, this backend ignores an empty delimiter, which restic sends to list recursively.
type memoryBackend struct{ *s3mem.Backend }

func (b memoryBackend) ListBucket(
	ctx context.Context, name string, prefix *gofakes3.Prefix, page gofakes3.ListBucketPage,
) (*gofakes3.ObjectList, error) {
	if prefix != nil && prefix.Delimiter == "" {
		prefix.HasDelimiter = false
	}
	return b.Backend.ListBucket(ctx, name, prefix, page)
}

func main() {
	backend := memoryBackend{s3mem.New()}
	if err := backend.CreateBucket(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
	keys := gofakes3.WithV4Auth(map[string]string{os.Args[2]: os.Args[3]})
	server := httptest.NewTLSServer(gofakes3.New(backend, keys).Server())
	fmt.Printf("%s %x\n", server.URL, server.Certificate().Raw)
	io.Copy(io.Discard, os.Stdin)
}
