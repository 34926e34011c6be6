"""Finds the queries of a chart's rules and dashboards, and asks a Prometheus server in the cluster."""

import json
import re
import ssl
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

# The dashboards for other operating systems, and for Grafana, which does not run.
_OTHER_DASHBOARDS = ("aix", "darwin", "windows", "grafana")
# Grafana's rate interval is four times the scrape interval, which is 30 s in the stack.
_RATE_INTERVAL = "2m"


class QueryFailed(Exception):
    """Prometheus has refused a query, or has not answered."""


class Prometheus:
    """The HTTP API of one Prometheus server, through the API's proxy to its Service."""

    def __init__(self, kubeconfig: Path, namespace: str, service_and_port: str) -> None:
        settings = json.loads(kubeconfig.read_text())
        cluster = settings["clusters"][0]["cluster"]
        user = settings["users"][0]["user"]
        self._tls = ssl.create_default_context(cafile=cluster["certificate-authority"])
        self._tls.load_cert_chain(user["client-certificate"], user["client-key"])
        self._url = f"{cluster['server']}/api/v1/namespaces/{namespace}/services/{service_and_port}/proxy"

    def get(self, endpoint: str, **parameters: str) -> Any:
        """Returns the `data` of a response. Raises: QueryFailed."""
        url = f"{self._url}/api/v1/{endpoint}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=120, context=self._tls) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            raise QueryFailed(error.read().decode()) from None
        except OSError as error:
            raise QueryFailed(str(error)) from None

    def series(self, query: str) -> list[dict[str, str]]:
        """Returns the labels of each series in the result of an instant query. A scalar has none."""
        data = self.get("query", query=query)
        return [{}] if data["resultType"] == "scalar" else [each["metric"] for each in data["result"]]

    def metrics_in(self, query: str) -> set[str]:
        """Returns the names of the metrics that a query selects, according to Prometheus' own parser."""
        nodes = _objects_below(self.get("parse_query", query=query))
        return {each["name"] for each in nodes if each.get("type") in ("vectorSelector", "matrixSelector")}


def _objects_below(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for each in value:
            yield from _objects_below(each)


def rule_queries(objects: Iterable[dict[str, Any]]) -> set[str]:
    """Returns the expressions of the alerting and recording rules among a chart's objects."""
    rules = [each["spec"] for each in objects if each["kind"] == "PrometheusRule"]
    return {str(each["expr"]) for each in _objects_below(rules) if "expr" in each}


def dashboard_queries(objects: Iterable[dict[str, Any]]) -> dict[str, list[str]]:
    """Returns the distinct queries of each dashboard among a chart's objects, with every variable at "All"."""
    queries = {}
    for found in objects:
        if found["kind"] != "ConfigMap" or "grafana_dashboard" not in found["metadata"].get("labels", {}):
            continue
        for name, text in found["data"].items():
            if not any(word in name for word in _OTHER_DASHBOARDS):
                targets = [each for each in _objects_below(json.loads(text)) if each.get("expr")]
                queries[name] = list(dict.fromkeys(_without_variables(each["expr"]) for each in targets))
    return queries


def _without_variables(query: str) -> str:
    query = query.replace("$__rate_interval", _RATE_INTERVAL)
    return re.sub(r'(?<!!)=~?\s*"\$\{?\w+\}?"', '=~".*"', query)
