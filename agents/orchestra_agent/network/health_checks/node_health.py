"""Builds the responses of kube-proxy's health endpoints.

Source: Kubernetes, pkg/proxy/healthcheck/proxy_health.go.
"""

import json
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final

from orchestra_agent.network.health_checks.health_responder import HealthResponse
from orchestra_agent.network.health_checks.health_state import ServiceHealth

_TEXT: Final = "text/plain; charset=utf-8"
_NOT_FOUND: Final = HealthResponse(HTTPStatus.NOT_FOUND, "404 page not found\n", _TEXT)


def health_page(path: str, health: ServiceHealth, now: float) -> HealthResponse:
    """Answers on the health port. `/healthz` also fails on a node that is about to be deleted."""
    if path not in ("/healthz", "/livez"):
        return _NOT_FOUND
    state = {"lastUpdated": _time(health.failing_since or now), "healthy": health.is_healthy}
    body = {
        **state,
        "currentTime": _time(now),
        "status": {f"IPv{version}": state for version in health.ip_versions},
    }
    passes = health.is_healthy
    if path == "/healthz":
        body["nodeEligible"] = not health.is_leaving
        passes = passes and not health.is_leaving
    return HealthResponse(HTTPStatus.OK if passes else HTTPStatus.SERVICE_UNAVAILABLE, json.dumps(body))


def status_page(path: str, health: ServiceHealth) -> HealthResponse:
    """Answers on the status port, where `/healthz` shows only that the process is running."""
    if path == "/proxyMode":
        return HealthResponse(HTTPStatus.OK, health.mode, _TEXT)
    return HealthResponse(HTTPStatus.OK, "ok", _TEXT) if path == "/healthz" else _NOT_FOUND


def _time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z")
