"""Ingresses and their classes are described in kubectl's layout."""

from orchestra.cli.printing.descriptions import describe
from tests.unit.cli.written import NOW_NS, obj

INGRESS = obj("""
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: web, namespace: default}
    spec:
      ingressClassName: orchestra
      tls: [{secretName: web-tls, hosts: [a.org]}]
      rules:
      - host: a.org
        http:
          paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
          - {path: /api, pathType: Prefix, backend: {service: {name: api, port: {name: http}}}}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
""")
SERVICE = obj(
    "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{name: http, port: 80}]}}"
)
SLICE = obj("""
    apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    metadata: {name: web-1, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080}]
    endpoints: [{addresses: [10.42.0.5]}]
""")


def test_an_ingress_with_the_endpoints_of_its_backends():
    assert [line.rstrip() for line in describe(INGRESS, [SERVICE, SLICE], [], NOW_NS).splitlines()] == [
        "Name:             web",
        "Labels:           <none>",
        "Namespace:        default",
        "Address:          192.0.2.1",
        "Ingress Class:    orchestra",
        "Default backend:  <default>",
        "TLS:",
        "  web-tls terminates a.org",
        "Rules:",
        "  Host        Path  Backends",
        "  ----        ----  --------",
        "  a.org",
        "              /      web:80 (10.42.0.5:8080)",
        '              /api   api:http (<error: services "api" not found>)',
        "Annotations:  <none>",
        "Events:       <none>",
    ]
