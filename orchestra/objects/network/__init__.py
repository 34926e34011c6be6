"""Networking constants and pure functions that the control plane, node agents and the command line share.

- IP addresses: start with `ranges` (the cluster's address ranges). `cluster_ips` divides them among Services,
  and `node_ranges` among nodes.
- Services: `endpoint_conditions`, `dns_service`, and `proxy_targets` for the proxy subresource.
- Ingresses and Gateways: `ingress_classes`, `ingress_annotations`, `gateways`, `https` (the settings of
  automatic TLS certificates), `path_patterns` (regular expressions for URL paths), `proxy_source` (the
  address from which the ingress proxy connects to pods), and `exposing` for commands that create or inspect
  Ingresses.
"""
