// The Gateway API's conformance suite as an ordinary dependency: `go test -c -o gateway.test`.
package conformance

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func TestConformance(t *testing.T) { conformance.RunConformance(t) }
