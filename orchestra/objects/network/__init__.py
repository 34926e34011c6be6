"""Networking rules that masters, agents and the command line share. No module here does I/O.

- IP addresses: start with `ranges` (the cluster's address ranges). `cluster_ips` divides them among Services,
  and `node_ranges` among nodes.
- Services: `endpoint_conditions`, `dns_service`, and `proxy_targets` for the proxy subresource.
- Ingresses and Gateways: `ingress_classes`, `ingress_annotations`, `gateways`, `https`, `path_patterns`,
  `proxy_source`, and `exposing` for commands that create or inspect Ingresses.
"""
