// Greeter is an operator as controller-runtime's users write them. It keeps a ConfigMap for each Greeting, and it has
// leader election, a finalizer, and webhooks for defaults, validation and conversion.
package main

import (
	"context"
	"errors"
	"os"

	core "k8s.io/api/core/v1"
	conditions "k8s.io/apimachinery/pkg/api/meta"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	applycore "k8s.io/client-go/applyconfigurations/core/v1"
	applymeta "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const finalizer = "example.com/farewell"

type greeter struct {
	client.Client
	events record.EventRecorder
}

func (r greeter) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var g Greeting
	if err := r.Get(ctx, request.NamespacedName, &g); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !g.DeletionTimestamp.IsZero() {
		r.events.Event(&g, core.EventTypeNormal, "Farewell", "goodbye "+g.Spec.Whom)
		controllerutil.RemoveFinalizer(&g, finalizer)
		return ctrl.Result{}, client.IgnoreNotFound(r.Update(ctx, &g))
	}
	if controllerutil.AddFinalizer(&g, finalizer) {
		return ctrl.Result{}, r.Update(ctx, &g)
	}
	owner := applymeta.OwnerReference().WithAPIVersion("example.com/v1").WithKind("Greeting").
		WithName(g.Name).WithUID(g.UID).WithController(true).WithBlockOwnerDeletion(true)
	card := applycore.ConfigMap(g.Name, g.Namespace).WithOwnerReferences(owner).
		WithData(map[string]string{"text": g.Spec.Word + " " + g.Spec.Whom})
	if err := r.Apply(ctx, card, client.FieldOwner("greeter"), client.ForceOwnership); err != nil {
		return ctrl.Result{}, err
	}
	g.Status.By = os.Getenv("HOSTNAME")
	ready := meta.Condition{Type: "Ready", Status: "True", Reason: "Greeted", ObservedGeneration: g.Generation}
	conditions.SetStatusCondition(&g.Status.Conditions, ready)
	return ctrl.Result{}, r.Status().Update(ctx, &g)
}

type checks struct{}

func (checks) Default(_ context.Context, obj runtime.Object) error {
	if g := obj.(*Greeting); g.Spec.Word == "" {
		g.Spec.Word = "hello"
	}
	return nil
}

func (checks) ValidateCreate(_ context.Context, obj runtime.Object) (admission.Warnings, error) {
	switch obj.(*Greeting).Spec.Whom {
	case "nobody":
		return nil, errors.New("greet somebody")
	case "everybody":
		return admission.Warnings{"that is a lot"}, nil
	}
	return nil, nil
}

func (c checks) ValidateUpdate(ctx context.Context, _, obj runtime.Object) (admission.Warnings, error) {
	return c.ValidateCreate(ctx, obj)
}

func (checks) ValidateDelete(context.Context, runtime.Object) (admission.Warnings, error) {
	return nil, nil
}

func check(err error) {
	if err != nil {
		klog.Fatal(err)
	}
}

func main() {
	ctrl.SetLogger(klog.Background())
	addGreetings(scheme.Scheme)
	options := ctrl.Options{LeaderElection: true, LeaderElectionID: "greeter", LeaderElectionReleaseOnCancel: true}
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), options)
	check(err)
	reconciler := greeter{manager.GetClient(), manager.GetEventRecorderFor("greeter")}
	check(ctrl.NewControllerManagedBy(manager).For(&Greeting{}).Owns(&core.ConfigMap{}).Complete(reconciler))
	check(ctrl.NewWebhookManagedBy(manager).For(&Greeting{}).WithDefaulter(checks{}).WithValidator(checks{}).Complete())
	check(manager.Start(ctrl.SetupSignalHandler()))
}
