//go:build dra

// Adds the specs of dynamic resource allocation: `go test -c -tags dra`.
//
// The usual build leaves them out, because they need the images of `./scripts/conformance --dra`, and
// many of them lack a [Feature:...] label that would keep them out of a selection by labels.
package conformance

import _ "k8s.io/kubernetes/test/e2e/dra"
