// Elector is a controller as client-go's users write them. It runs in a pod, competes for the Lease "elector",
// and while it leads, it prints each change that an informer sees of its namespace's ConfigMaps.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// telling prints each request's query, which shows whether the informer has fallen back to a list.
type telling struct{ http.RoundTripper }

func (t telling) RoundTrip(request *http.Request) (*http.Response, error) {
	fmt.Println("asks", request.URL.RawQuery)
	return t.RoundTripper.RoundTrip(request)
}

func inform(ctx context.Context, config *rest.Config, namespace string) {
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return telling{next} })
	client := kubernetes.NewForConfigOrDie(config).CoreV1().RESTClient()
	source := cache.NewListWatchFromClient(client, "configmaps", namespace, fields.Everything())
	informer := cache.NewSharedIndexInformer(source, &core.ConfigMap{}, 0, nil)
	say := func(what string, object any) {
		found := object.(*core.ConfigMap)
		fmt.Printf("%s %s=%s\n", what, found.Name, found.Data["value"])
	}
	must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { say("added", object) },
		UpdateFunc: func(_, object any) { say("updated", object) },
		DeleteFunc: func(object any) { say("deleted", object) },
	}))
	go informer.RunWithContext(ctx)
	if cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		fmt.Println("synced")
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := must(rest.InClusterConfig())
	config.ContentType = "application/vnd.kubernetes.protobuf"
	namespace := string(must(os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")))
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  meta.ObjectMeta{Namespace: namespace, Name: "elector"},
			Client:     kubernetes.NewForConfigOrDie(config).CoordinationV1(),
			LockConfig: resourcelock.ResourceLockConfig{Identity: must(os.Hostname())},
		},
		// A busy machine must not cost the lead. A leader that ends gives it up, so that nobody waits this long.
		LeaseDuration:   40 * time.Second,
		RenewDeadline:   30 * time.Second,
		RetryPeriod:     300 * time.Millisecond,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(ctx context.Context) { inform(ctx, config, namespace) },
			OnStoppedLeading: func() { fmt.Println("stopped") },
			OnNewLeader:      func(name string) { fmt.Println("leader", name) },
		},
	})
}
