"""The controllers of Services and of the other networking objects.

`endpoint_slices` maintains the EndpointSlices of each Service, and `endpoints_mirroring` keeps the older
Endpoints objects in sync with them. `cluster_ip_repair` and `load_balancers` manage the addresses of
Services. `kubernetes_service` creates the Service `kubernetes`, `dns_service` the Service `kube-dns`, and
`ingress_class` the IngressClass `orchestra`. `unenforced_policies` records a Warning event if a NetworkPolicy
selects a pod whose node reports that it cannot enforce policies. `plans` has the pure functions that make the
controllers' decisions.

Ingresses and the Gateway API are handled by `orchestra.control.edge`.
"""
