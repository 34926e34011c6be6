"""Installs the monitoring charts with helm, with as few values of our own as this cluster allows."""

import base64
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import yaml

from orchestra.base.versions import KUBERNETES_VERSION


class Value(NamedTuple):
    """A value that differs from the chart's default."""

    text: str
    why: str


class Release(NamedTuple):
    """One installation of a chart. The release and its namespace have the same name."""

    name: str
    # The chart's folder, below the folder that the user gives.
    chart: str
    values: Mapping[str, Value]


_WEBHOOKS = "prometheusOperator.admissionWebhooks"
STACK = Release(
    "stack",
    "kube-prometheus-stack",
    {
        "fullnameOverride": Value(
            "stack", "gives the Services names that do not depend on the chart's version"
        ),
        "grafana.enabled": Value("false", "the report evaluates the dashboards' queries itself"),
        "grafana.forceDeployDashboards": Value("true", "keeps the dashboards without Grafana"),
        f"{_WEBHOOKS}.patch.enabled": Value("false", "the report makes the certificate, and sets caBundle"),
        f"{_WEBHOOKS}.failurePolicy": Value(
            "Ignore", "is the default during an installation with patch.enabled"
        ),
        "alertmanager.alertmanagerSpec.version": Value("v0.25.0", "Debian's release lacks newer flags"),
    },
)
METRICS_SERVER = Release("metrics-server", "metrics-server", {})
PLAIN = Release(
    "plain",
    "prometheus",
    {
        "alertmanager.enabled": Value("false", "only the scrape jobs are examined"),
        "prometheus-pushgateway.enabled": Value("false", "only the scrape jobs are examined"),
        "prometheus-node-exporter.enabled": Value("false", "the stack's node-exporter has the port"),
    },
)
RELEASES = (STACK, METRICS_SERVER, PLAIN)


def run(*words: object) -> str:
    """Returns what a program prints. Raises: CalledProcessError."""
    return subprocess.run(list(map(str, words)), check=True, capture_output=True, text=True).stdout


def _arguments(release: Release, charts: Path) -> Iterator[object]:
    yield from (release.name, charts / release.chart, "--namespace", release.name)
    for key, value in release.values.items():
        yield f"--set={key}={value.text}"


def render(release: Release, charts: Path) -> str:
    """Returns the release's manifests."""
    return run("helm", "template", *_arguments(release, charts), "--kube-version", KUBERNETES_VERSION)


def objects_in(manifests: str) -> list[dict]:
    """Returns the objects of `render`."""
    return [each for each in yaml.load_all(manifests, yaml.CSafeLoader) if each]


def install(release: Release, charts: Path, work: Path) -> None:
    """Installs a release, and waits until its workloads are ready."""
    run("kubectl", "create", "namespace", release.name)
    further = [_webhook_certificate(work)] if release is STACK else []
    run("helm", "install", *_arguments(release, charts), *further, "--wait", "--timeout=15m")


def _webhook_certificate(work: Path) -> str:
    """Does the job of kube-webhook-certgen, and returns the helm flag that makes the API trust the operator."""
    key = work / "webhook.key"
    certificate = work / "webhook.crt"
    host = f"stack-operator.{STACK.name}.svc"
    request = ("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=operator", "-days", "30")
    # The chart's ServiceMonitor expects the Service's short name.
    names = f"subjectAltName=DNS:{host},DNS:stack-operator"
    run("openssl", *request, "-addext", names, "-keyout", key, "-out", certificate)
    files = (f"--from-file=ca={certificate}", f"--from-file=cert={certificate}", f"--from-file=key={key}")
    run("kubectl", "--namespace", STACK.name, "create", "secret", "generic", "stack-admission", *files)
    return f"--set={_WEBHOOKS}.caBundle={base64.b64encode(certificate.read_bytes()).decode()}"
