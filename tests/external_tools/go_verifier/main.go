// Reports whether Go's TLS client accepts a server, when it is set up as Kubernetes sets it up for a caBundle.
//
// Each line of input is a case as JSON. Each line of output is a JSON string: the error, or "" for success.
// The first line of output is the version of Go.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"syscall"
	"time"
)

type testCase struct {
	Shown  [][]byte // the server's certificates as DER, its own first
	Key    []byte   // the server's key as PKCS #8
	Bundle []byte
	Host   string
	Now    int64
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connection(descriptor int) net.Conn {
	file := os.NewFile(uintptr(descriptor), "")
	defer file.Close()
	return must(net.FileConn(file))
}

func handshake(c testCase) error {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(c.Bundle) {
		return errors.New("unable to load root certificates")
	}
	pair := must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0))
	client, server := connection(pair[0]), connection(pair[1])
	defer client.Close()
	own := tls.Certificate{Certificate: c.Shown, PrivateKey: must(x509.ParsePKCS8PrivateKey(c.Key))}
	go func() {
		defer server.Close()
		// Only the client's verdict counts.
		_ = tls.Server(server, &tls.Config{Certificates: []tls.Certificate{own}}).Handshake()
	}()
	return tls.Client(client, &tls.Config{
		RootCAs:          roots,
		ServerName:       c.Host,
		Time:             func() time.Time { return time.Unix(c.Now, 0).UTC() },
		CurvePreferences: []tls.CurveID{tls.CurveP256},
	}).Handshake()
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	must(0, output.Encode(runtime.Version()))
	for {
		var c testCase
		err := input.Decode(&c)
		if err == io.EOF {
			return
		}
		must(0, err)
		verdict := ""
		if err := handshake(c); err != nil {
			verdict = err.Error()
		}
		must(0, output.Encode(verdict))
	}
}
