// metrics-server, for ./scripts/monitoring-report. It does not compile with the Prometheus of ../programs.
module orchestra/metrics-server

go 1.26

tool sigs.k8s.io/metrics-server/cmd/metrics-server

require (
	k8s.io/api v0.34.3
	k8s.io/apimachinery v0.34.3
	k8s.io/apiserver v0.34.3
	k8s.io/client-go v0.34.3
	k8s.io/component-base v0.34.3
	k8s.io/metrics v0.34.3
	sigs.k8s.io/metrics-server v0.8.1
)
