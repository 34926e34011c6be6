"""The controllers of Services and of the other networking objects.

`endpoint_slices` maintains the EndpointSlices of each Service, and `endpoints_mirroring` keeps the older
Endpoints objects in sync with them. `cluster_ip_repair` and `load_balancers` manage the addresses of
Services. `kubernetes_service`, `dns_service` and `ingress_class` create built-in objects.
`unenforced_policies` warns about nodes that cannot enforce NetworkPolicies. `plans` has the pure functions
that make the controllers' decisions.

Ingresses and the Gateway API are handled by `orchestra.control.edge`.
"""
