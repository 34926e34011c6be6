"""Takes the REST API's streams to pods and nodes past webhooks and admission policies."""

from typing import Any, Final
from urllib.parse import unquote

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.connect_admission import review_connect
from orchestra.api.rest.calls import Call, Handler
from orchestra.store.objects import ObjectStore

_FLAGS: Final = ("stdin", "stdout", "stderr", "tty")


def reviewed(objects: ObjectStore, handler: Handler) -> Handler:
    """Returns a handler that runs `handler` for a CONNECT that is admitted."""

    async def connect(call: Call) -> HttpResponse | None:
        target = call.target
        await review_connect(
            objects, target.plural, target.subresource, target.namespace, target.name, _options(call)
        )
        return await handler(call)

    return connect


def _options(call: Call) -> dict[str, Any]:
    query = call.query
    subresource = call.target.subresource
    if subresource == "proxy":
        return {"path": unquote(call.target.rest)}
    if subresource == "portforward":
        ports = (each for text in query.all("ports") for each in text.split(","))
        return {"ports": [int(each) for each in ports if each.isdecimal() and len(each) < 6]}
    command = list(query.all("command")) if subresource == "exec" else []
    return {
        **{each: query.flag(each) for each in _FLAGS},
        "container": query.text("container"),
        "command": command,
    }
