// Command rest-load sends one kind of request to a Kubernetes API over HTTP/2 with TLS, and prints what that took.
//
// It reads a Load as JSON on standard input. It decodes no answer, so that it costs far less than the server.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// A request's number replaces this mark, and has its length, so that a protobuf body stays whole.
	mark        = "#######"
	connections = 4
	// Watches share a connection, within the number of streams that both servers allow.
	watchesEach = 50
	// The writes are at most this far ahead of the watchers. kube-apiserver ends a watch that lags.
	eventsAhead = 32
)

// Load is Count requests by Clients clients, with the numbers from First on.
type Load struct {
	Server, Token, Method, Path, ContentType, Accept string
	Body                                             []byte
	First, Count, Clients                            int
	// The number in the path is below Names, unless that is 0.
	Names int
	// So many watches of WatchPath are opened first, and each gets Names events of the existing objects.
	// The load ends when each has also had one event for each request.
	Watches   int
	WatchPath string
}

// Result counts what arrived, and the watches that the server ended.
type Result struct {
	Seconds, CPUSeconds  float64
	Bytes, Events, Ended int64
}

func newClient() *http.Client {
	var protocols http.Protocols
	protocols.SetHTTP2(true)
	// The benchmark has just started the server, on loopback.
	trusting := &tls.Config{InsecureSkipVerify: true}
	transport := &http.Transport{Protocols: &protocols, TLSClientConfig: trusting, DisableCompression: true}
	return &http.Client{Transport: transport, Timeout: 2 * time.Minute}
}

func (load *Load) send(client *http.Client, method, path string, body []byte) io.ReadCloser {
	request, err := http.NewRequest(method, "https://"+load.Server+path, bytes.NewReader(body))
	if err != nil {
		log.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+load.Token)
	request.Header.Set("Accept", load.Accept)
	if len(body) > 0 {
		request.Header.Set("Content-Type", load.ContentType)
	}
	response, err := client.Do(request)
	if err != nil {
		log.Fatal(err)
	}
	if response.StatusCode >= 300 {
		said, _ := io.ReadAll(io.LimitReader(response.Body, 500))
		log.Fatalf("%s %s: %s: %q", method, path, response.Status, said)
	}
	return response.Body
}

func drain(body io.ReadCloser) int64 {
	defer body.Close()
	size, err := io.Copy(io.Discard, body)
	if err != nil {
		log.Fatal(err)
	}
	return size
}

// connected returns a client whose connection is open.
func (load *Load) connected() *http.Client {
	client := newClient()
	drain(load.send(client, "GET", "/livez", nil))
	return client
}

// skipEvent reads over one event: a line of JSON, or a protobuf frame after its length.
func skipEvent(stream *bufio.Reader, protobuf bool) error {
	if !protobuf {
		_, err := stream.ReadSlice('\n')
		return err
	}
	length, err := stream.Peek(4)
	if err == nil {
		_, err = stream.Discard(4 + int(binary.BigEndian.Uint32(length)))
	}
	return err
}

// watch opens the watches. `settled` counts the events that have arrived or never will.
func (load *Load) watch(result *Result, settled *atomic.Int64) *sync.WaitGroup {
	var done sync.WaitGroup
	var client *http.Client
	protobuf := strings.Contains(load.Accept, "protobuf")
	for number := range load.Watches {
		if number%watchesEach == 0 {
			client = load.connected()
		}
		stream := bufio.NewReaderSize(load.send(client, "GET", load.WatchPath, nil), 32<<10)
		for range load.Names {
			if err := skipEvent(stream, protobuf); err != nil {
				log.Fatal("reading the existing objects: ", err)
			}
		}
		done.Go(func() {
			for left := load.Count; left > 0; left-- {
				if skipEvent(stream, protobuf) != nil {
					atomic.AddInt64(&result.Ended, 1)
					settled.Add(int64(left))
					return
				}
				atomic.AddInt64(&result.Events, 1)
				settled.Add(1)
			}
		})
	}
	return &done
}

func (load *Load) request(client *http.Client, number int) int64 {
	name := number
	if load.Names > 0 {
		name %= load.Names
	}
	path := strings.ReplaceAll(load.Path, mark, fmt.Sprintf("%0*d", len(mark), name))
	body := bytes.ReplaceAll(load.Body, []byte(mark), fmt.Appendf(nil, "%0*d", len(mark), number))
	return drain(load.send(client, load.Method, path, body))
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

func main() {
	log.SetFlags(0)
	var load Load
	input := bufio.NewReader(os.Stdin)
	line, err := input.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &load)
	}
	if err != nil {
		log.Fatal(err)
	}
	var result Result
	var settled, taken atomic.Int64
	var clients []*http.Client
	for range min(connections, load.Clients) {
		clients = append(clients, load.connected())
	}
	running := load.watch(&result, &settled)
	// The caller reads the servers' processor time now, and closes standard input.
	fmt.Println("ready")
	drain(io.NopCloser(input))
	began, used := time.Now(), cpuSeconds()
	for at := range load.Clients {
		running.Go(func() {
			for next := taken.Add(1); next <= int64(load.Count); next = taken.Add(1) {
				for settled.Load() < (next-eventsAhead)*int64(load.Watches) {
					time.Sleep(time.Millisecond)
				}
				atomic.AddInt64(&result.Bytes, load.request(clients[at%len(clients)], load.First+int(next)-1))
			}
		})
	}
	running.Wait()
	result.Seconds, result.CPUSeconds = time.Since(began).Seconds(), cpuSeconds()-used
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
