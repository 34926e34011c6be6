"""scripts/comparisons/chart_report.py tells a chart that is served unchanged from one that is not."""

from scripts.comparisons.chart_report import haproxy_version, problems_of
from tests.needs import needs

CHART = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations: {nginx.ingress.kubernetes.io/server-snippet: "SNIPPET"}
spec:
  ingressClassName: nginx
  tls: [{hosts: [a.org], secretName: tls}]
  rules:
  - host: a.org
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
"""


@needs("haproxy")
def test_the_masters_and_haproxys_problems_are_reported(tmp_path):
    def problems(snippet):
        path = tmp_path / "chart.yaml"
        path.write_text(CHART.replace("SNIPPET", snippet))
        return " ".join(problems_of(path, haproxy_version()))

    assert problems("location /a { deny all; }") == ""
    assert "Refused" in problems("sub_filter a b;")
    assert "HAProxy rejects" in problems("location ~ (?<=a+)b { deny all; }")
