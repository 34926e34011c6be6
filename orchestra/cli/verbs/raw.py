"""get --raw: prints what a pod or a Service answers over HTTP."""

import re

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.flags import GLOBALS
from orchestra.cli.session import Session
from orchestra.cli.sink import Sink
from orchestra.client.proxy import TIMEOUT_S, proxy_request

_PROXY = re.compile(r"/api/v1/namespaces/([^/?]+)/(pods|services)/([^/?]+)/proxy([/?].*|)")


async def get_raw(session: Session) -> int:
    """Prints the answer to a GET of --raw's path. A status that is no success raises OrchestraError."""
    session.take_no_words()
    if others := set(session.given) - {"raw", *(flag.name for flag in GLOBALS)}:
        raise UsageError(f"--raw and --{min(others)} exclude each other")
    found = _PROXY.fullmatch(session.options.raw)
    if found is None:
        raise UsageError(
            "masters have no REST API: --raw takes only "
            "/api/v1/namespaces/NAMESPACE/(pods|services)/[SCHEME:]NAME[:PORT]/proxy/PATH"
        )
    namespace, kind, target, path = found.groups()
    timeout = session.options.request_timeout or TIMEOUT_S
    response = await proxy_request(session.client, kind, namespace, target, path, timeout=timeout)
    if response.status >= 300:
        detail = dict(response.headers).get("location") or response.body[:1000].decode(errors="replace")
        raise OrchestraError(f"{kind}/{target} answered with status {response.status}: {detail.strip()!r}")
    Sink(session.out).write(response.body)
    return 0
