"""The controllers of Services and of the other networking objects.

`endpoint_slices` keeps the slices of each Service current, and `endpoints_mirroring` keeps the older
Endpoints objects in step with them. `cluster_ip_repair` and `load_balancers` look after the addresses of
Services. `kubernetes_service`, `dns_service` and `ingress_class` create built-in objects.

Ingresses and the Gateway API are served by `control/edge`.
"""
