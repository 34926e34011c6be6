"""Runs admission for CONNECT requests: exec, attach, portforward and proxy."""

from typing import Any, Final
from urllib.parse import unquote

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.connect_admission import review_connect
from orchestra.api.rest.calls import Handler, RestCall
from orchestra.apiserver import ObjectStore

_BOOLEAN_PARAMETERS: Final = ("stdin", "stdout", "stderr", "tty")


def with_admission(objects: ObjectStore, handler: Handler) -> Handler:
    """Wraps a handler so that it runs only if admission allows the request."""

    async def connect(call: RestCall) -> HttpResponse | None:
        target = call.target
        await review_connect(
            objects, target.plural, target.subresource, target.namespace, target.name, _connect_options(call)
        )
        return await handler(call)

    return connect


def _connect_options(call: RestCall) -> dict[str, Any]:
    """Returns the fields of the object that admission reviews, such as PodExecOptions or PodProxyOptions."""
    query = call.query
    subresource = call.target.subresource
    if subresource == "proxy":
        return {"path": unquote(call.target.path_suffix)}
    if subresource == "portforward":
        ports = (each for text in query.all("ports") for each in text.split(","))
        # A port number has at most five digits.
        return {"ports": [int(each) for each in ports if each.isdecimal() and len(each) < 6]}
    command = list(query.all("command")) if subresource == "exec" else []
    return {
        **{each: query.flag(each) for each in _BOOLEAN_PARAMETERS},
        "container": query.text("container"),
        "command": command,
    }
