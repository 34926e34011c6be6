"""Serves /healthz and /metrics/slis of the kubelet's API, with the kubelet's names for the checks.

`ping` and `log` pass whenever the agent answers, because it logs synchronously on its event loop. `syncloop`
fails if the container runtime does not answer, without which no pod can be started or stopped. None of them
depends on the masters, since restarting the agent would not bring a master back.
"""

import asyncio
from collections import Counter
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra_agent.runtime.contract import Runtime, RuntimeFailure
from orchestra_agent.server.http.messages import Request, Response, text_response

_CHECKS: Final = ("ping", "log", "syncloop")
_RUNTIME_TIMEOUT_SECONDS: Final = 5.0


class HealthChecks:
    """Runs the checks, and counts their outcomes."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        # By the check's name, and "success" or "error".
        self._counts: Counter[tuple[str, str]] = Counter()

    async def _problem(self, check: str) -> str:
        """Runs a check. Returns why it fails, or "" if it passes."""
        if check != "syncloop":
            return ""
        try:
            async with asyncio.timeout(_RUNTIME_TIMEOUT_SECONDS):
                await self._runtime.process_id()
        except RuntimeFailure as error:
            return str(error)
        except TimeoutError:
            return f"the container runtime has not answered for {_RUNTIME_TIMEOUT_SECONDS:g} s"
        return ""

    async def answer(self, request: Request) -> Response:
        """Answers /healthz, or one check such as /healthz/ping."""
        check = request.path.removeprefix("/healthz").strip("/")
        if check:
            if check not in _CHECKS:
                return text_response(404, f"the health checks are {', '.join(_CHECKS)}\n")
            why = await self._problem(check)
            return text_response(500, f"internal server error: {why}\n") if why else text_response(200, "ok")
        excluded = {name.strip() for value in request.query.all("exclude") for name in value.split(",")}
        lines = []
        has_failed = False
        for name in _CHECKS:
            if name in excluded:
                lines.append(f"[+]{name} excluded: ok\n")
                continue
            why = await self._problem(name)
            self._counts[name, "error" if why else "success"] += 1
            lines.append(f"[-]{name} failed: {why}\n" if why else f"[+]{name} ok\n")
            has_failed = has_failed or bool(why)
        if has_failed:
            return text_response(500, "".join(lines) + "healthz check failed\n")
        return text_response(
            200, "".join(lines) + "healthz check passed\n" if "verbose" in request.query else "ok"
        )

    async def metrics(self) -> Metrics:
        """Returns the present result of each check, and how often /healthz has seen it pass and fail."""
        metrics = Metrics()
        for name in _CHECKS:
            passes = 0 if await self._problem(name) else 1
            metrics.gauge(
                "kubernetes_healthcheck", "Whether a health check passes.", passes, name=name, type="healthz"
            )
        for (name, status), count in sorted(self._counts.items()):
            help_ = "Runs of a health check, by outcome."
            metrics.counter(
                "kubernetes_healthchecks_total", help_, count, name=name, status=status, type="healthz"
            )
        return metrics
