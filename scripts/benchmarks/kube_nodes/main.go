// Command kube-nodes simulates the nodes of real Kubernetes, as Orchestra's simulated agents do for its masters.
//
// It reads Settings as JSON on standard input, and ends with that input. It creates the Nodes and renews their
// Leases. For each bound pod it fetches a token, reports the pod as running and ready, and records one event.
// One watch serves all nodes, and none follows Services or EndpointSlices, which spares Kubernetes that work.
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
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	protobuf    = "application/vnd.kubernetes.protobuf"
	callsAtOnce = 64
	leaseEvery  = 10 * time.Second
	microTime   = "2006-01-02T15:04:05.000000Z"
	boundPods   = "/api/v1/pods?watch=true&fieldSelector=spec.nodeName!=,status.phase=Pending"
	leases      = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
)

// Settings name the server, and the nodes with their capacity.
type Settings struct {
	Server, Token string
	Nodes         int
	Capacity      map[string]string
}

type object = map[string]any

type pod struct{ name, namespace, uid, node string }

var (
	settings Settings
	client   *http.Client
	slots    = make(chan struct{}, callsAtOnce)
	// The number of pods that each node has started.
	started []atomic.Int32
)

func send(method, path string, body object) *http.Response {
	var encoded []byte
	if body != nil {
		var err error
		if encoded, err = json.Marshal(body); err != nil {
			log.Fatal(err)
		}
	}
	request, err := http.NewRequest(method, "https://"+settings.Server+path, bytes.NewReader(encoded))
	if err != nil {
		log.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+settings.Token)
	request.Header.Set("Accept", protobuf)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	response, err := client.Do(request)
	if err != nil {
		log.Fatal(err)
	}
	return response
}

// write returns false if the object is gone, as a pod may be that the benchmark has deleted.
func write(method, path string, body object) bool {
	response := send(method, path, body)
	defer response.Body.Close()
	said, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= 300 && response.StatusCode != http.StatusNotFound {
		log.Fatalf("%s %s: %s: %v %q", method, path, response.Status, err, said)
	}
	return response.StatusCode != http.StatusNotFound
}

func nodeAddress(number int) string {
	return fmt.Sprintf("198.%d.%d.%d", 18+(number+1)>>16, (number+1)>>8&255, (number+1)&255)
}

func runNode(number int) {
	name, now := fmt.Sprint("sim-", number), time.Now().UTC()
	conditions := []object{{"type": "Ready", "status": "True", "lastHeartbeatTime": now.Format(time.RFC3339)}}
	slots <- struct{}{}
	write("POST", "/api/v1/nodes", object{
		"metadata": object{"name": name, "labels": object{"kubernetes.io/hostname": name}},
		"status": object{
			"capacity": settings.Capacity, "allocatable": settings.Capacity, "conditions": conditions,
			"addresses": []object{{"type": "InternalIP", "address": nodeAddress(number)}},
		},
	})
	lease := object{"holderIdentity": name, "renewTime": now.Format(microTime)}
	write("POST", leases, object{"metadata": object{"name": name}, "spec": lease})
	<-slots
	time.Sleep(leaseEvery * time.Duration(number) / time.Duration(settings.Nodes))
	for {
		write("PATCH", leases+"/"+name, object{"spec": object{"renewTime": time.Now().UTC().Format(microTime)}})
		time.Sleep(leaseEvery)
	}
}

func start(pod pod) {
	slots <- struct{}{}
	defer func() { <-slots }()
	number, err := strconv.Atoi(strings.TrimPrefix(pod.node, "sim-"))
	if err != nil {
		log.Fatal(err)
	}
	in, now := "/api/v1/namespaces/"+pod.namespace, time.Now().UTC().Format(time.RFC3339)
	about := object{"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid}
	if !write("POST", in+"/serviceaccounts/default/token", object{"spec": object{"boundObjectRef": about}}) {
		return
	}
	var conditions []object
	for _, kind := range []string{"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"} {
		conditions = append(conditions, object{"type": kind, "status": "True", "lastTransitionTime": now})
	}
	address := fmt.Sprintf("10.%d.%d.%d", 128+number>>8, number&255, 2+started[number].Add(1)%250)
	write("PATCH", in+"/pods/"+pod.name+"/status", object{"status": object{
		"phase": "Running", "startTime": now, "conditions": conditions,
		"hostIP": nodeAddress(number), "podIP": address, "podIPs": []object{{"ip": address}},
		"containerStatuses": []object{{
			"name": "server", "ready": true, "started": true, "image": "registry.example/server:1.0",
			"containerID": "simulated://" + pod.uid, "state": object{"running": object{"startedAt": now}},
		}},
	}})
	about["namespace"] = pod.namespace
	write("POST", in+"/events", object{
		"metadata": object{"name": pod.name + "." + pod.uid[:8]}, "involvedObject": about,
		"type": "Normal", "reason": "Started", "message": "Started container server", "count": 1,
		"firstTimestamp": now, "lastTimestamp": now, "source": object{"component": "kubelet", "host": pod.node},
	})
}

// field returns the bytes of a protobuf message's field, by the numbers that lead to it.
func field(message []byte, path ...uint64) []byte {
	for len(path) > 0 && len(message) > 0 {
		tag, tagBytes := binary.Uvarint(message)
		value, valueBytes := binary.Uvarint(message[tagBytes:])
		message = message[tagBytes+valueBytes:]
		// Kubernetes' messages have only varints and fields with a length.
		if tag&7 == 0 {
			continue
		}
		if tag>>3 == path[0] {
			message, path = message[:value], path[1:]
		} else {
			message = message[value:]
		}
	}
	return message
}

// watch starts each pod that it has not seen, until the server ends the stream.
func watch(seen map[string]bool) {
	response := send("GET", boundPods, nil)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		log.Fatal("watching pods: ", response.Status)
	}
	stream := bufio.NewReaderSize(response.Body, 1<<20)
	for {
		var length uint32
		if binary.Read(stream, binary.BigEndian, &length) != nil {
			return
		}
		event := make([]byte, length)
		if _, err := io.ReadFull(stream, event); err != nil {
			return
		}
		if string(field(event, 1)) != "ADDED" {
			continue
		}
		// Four magic bytes and an envelope surround the pod.
		raw := field(field(event, 2, 1)[4:], 2)
		text := func(path ...uint64) string { return string(field(raw, path...)) }
		if found := (pod{text(1, 1), text(1, 3), text(1, 5), text(2, 10)}); !seen[found.uid] {
			seen[found.uid] = true
			go start(found)
		}
	}
}

func main() {
	log.SetFlags(0)
	if err := json.NewDecoder(os.Stdin).Decode(&settings); err != nil {
		log.Fatal(err)
	}
	var protocols http.Protocols
	protocols.SetHTTP2(true)
	// The benchmark has just started the server, on loopback.
	trusting := &tls.Config{InsecureSkipVerify: true}
	client = &http.Client{Transport: &http.Transport{Protocols: &protocols, TLSClientConfig: trusting, DisableCompression: true}}
	started = make([]atomic.Int32, settings.Nodes)
	for number := range settings.Nodes {
		go runNode(number)
	}
	go func() {
		for seen := map[string]bool{}; ; {
			watch(seen)
		}
	}()
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
}
