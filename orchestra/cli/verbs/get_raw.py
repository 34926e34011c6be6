"""Implements `orchestra get --raw`, which sends an HTTP GET to a pod or a Service through the API server.

Unlike kubectl's flag, it supports only the `proxy` subresource, because the command line speaks gRPC to the
server and not the REST API.
"""

import re

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.flags import GLOBAL_FLAGS
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.client.proxy import TIMEOUT_S, proxy_request

# The groups are the namespace, the resource, [SCHEME:]NAME[:PORT], and the path with its query.
_PROXY_PATH = re.compile(r"/api/v1/namespaces/([^/?]+)/(pods|services)/([^/?]+)/proxy([/?].*|)")


async def get_raw(session: Session) -> int:
    """Prints the response body for the path of --raw. Raises OrchestraError for a status of 300 or more."""
    # The path is the value of --raw, so any positional argument is an error.
    session.reject_arguments()
    if other_flags := set(session.given_flags) - {"raw", *(flag.name for flag in GLOBAL_FLAGS)}:
        raise UsageError(f"--raw and --{min(other_flags)} exclude each other")
    parsed = _PROXY_PATH.fullmatch(session.options.raw)
    if parsed is None:
        raise UsageError(
            "use kubectl for other paths of the REST API: --raw takes only "
            "/api/v1/namespaces/NAMESPACE/(pods|services)/[SCHEME:]NAME[:PORT]/proxy/PATH"
        )
    namespace, resource, target, path = parsed.groups()
    timeout = session.options.request_timeout or TIMEOUT_S
    response = await proxy_request(session.client, resource, namespace, target, path, timeout=timeout)
    if response.status >= 300:
        detail = dict(response.headers).get("location") or response.body[:1000].decode(errors="replace")
        raise OrchestraError(
            f"{resource}/{target} answered with status {response.status}: {detail.strip()!r}"
        )
    ByteWriter(session.out).write(response.body)
    return 0
