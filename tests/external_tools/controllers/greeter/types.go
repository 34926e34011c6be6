package main

import (
	"slices"
	"strings"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/conversion"
)

// Greeting is the stored version, v1.
type Greeting struct {
	meta.TypeMeta   `json:",inline"`
	meta.ObjectMeta `json:"metadata,omitempty"`
	Spec            struct {
		Word string `json:"word,omitempty"`
		Whom string `json:"whom"`
	} `json:"spec"`
	Status Status `json:"status,omitempty"`
}

// OldGreeting is the version v1alpha1, which has both words in one field.
type OldGreeting struct {
	meta.TypeMeta   `json:",inline"`
	meta.ObjectMeta `json:"metadata,omitempty"`
	Spec            struct {
		Text string `json:"text"`
	} `json:"spec"`
	Status Status `json:"status,omitempty"`
}

type Status struct {
	// By is the pod that has last reconciled the object.
	By         string           `json:"by,omitempty"`
	Conditions []meta.Condition `json:"conditions,omitempty"`
}

type GreetingList struct {
	meta.TypeMeta `json:",inline"`
	meta.ListMeta `json:"metadata,omitempty"`
	Items         []Greeting `json:"items"`
}

func (g *Greeting) DeepCopyObject() runtime.Object {
	made := *g
	made.ObjectMeta, made.Status.Conditions = *g.ObjectMeta.DeepCopy(), slices.Clone(g.Status.Conditions)
	return &made
}

func (g *OldGreeting) DeepCopyObject() runtime.Object {
	made := *g
	made.ObjectMeta, made.Status.Conditions = *g.ObjectMeta.DeepCopy(), slices.Clone(g.Status.Conditions)
	return &made
}

func (l *GreetingList) DeepCopyObject() runtime.Object {
	made := GreetingList{TypeMeta: l.TypeMeta, ListMeta: *l.ListMeta.DeepCopy()}
	for _, each := range l.Items {
		made.Items = append(made.Items, *each.DeepCopyObject().(*Greeting))
	}
	return &made
}

func (*Greeting) Hub() {}

func (g *OldGreeting) ConvertTo(hub conversion.Hub) error {
	to := hub.(*Greeting)
	to.ObjectMeta, to.Status = g.ObjectMeta, g.Status
	to.Spec.Word, to.Spec.Whom, _ = strings.Cut(g.Spec.Text, " ")
	return nil
}

func (g *OldGreeting) ConvertFrom(hub conversion.Hub) error {
	from := hub.(*Greeting)
	g.ObjectMeta, g.Status, g.Spec.Text = from.ObjectMeta, from.Status, from.Spec.Word+" "+from.Spec.Whom
	return nil
}

func addGreetings(scheme *runtime.Scheme) {
	v1 := schema.GroupVersion{Group: "example.com", Version: "v1"}
	scheme.AddKnownTypes(v1, &Greeting{}, &GreetingList{})
	meta.AddToGroupVersion(scheme, v1)
	old := schema.GroupVersionKind{Group: "example.com", Version: "v1alpha1", Kind: "Greeting"}
	scheme.AddKnownTypeWithName(old, &OldGreeting{})
}
