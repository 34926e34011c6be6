"""The public Python clients for Orchestra's API: `Client` for asyncio, and `SyncClient` for other programs.

    import asyncio
    from orchestra.client import Client

    async def main() -> None:
        async with Client("127.0.0.1:7070") as client:
            for pod in (await client.list("pods", "default", labels="app=web")).items:
                print(pod.metadata.name, pod.status.phase)
            async for event in client.watch("pods", "default"):
                print(event.type, event.obj.metadata.name, event.obj.status.phase)

    asyncio.run(main())

`Client` takes the address of one or more of the cluster's masters (API servers). To reach the processes in
pods, use `client.logs`, `client.exec`, `client.attach` and `client.port_forward`. `proxy_request` sends an
HTTP request to a pod or a Service. `SyncClient` has the same methods, which block, and `sync_proxy_request`.

An `Exchange` is a two-way stream to a command, to an attached container or to a port of a pod. An `Output` is
one chunk of bytes received from it. A `CommandResult` has a finished command's exit code and whole output.

Objects are the generated messages of `orchestra.pb`, such as `core.Pod` and `apps.Deployment`. A kind is
named as for kubectl ("pods", "deploy", "ReplicaSet"), or given as an `orchestra.objects.kinds.Kind`. Calls
that fail raise an `orchestra.base.errors.ApiError`.

Custom objects are plain JSON values, and their kind is named with its group:
`await client.get("widgets.example.com", "default", "a")` returns a dict, and `client.create` takes one.

The command line is built on this client, so other programs can do everything that it does. Start reading at
`client.py`.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orchestra.client.client import Client
    from orchestra.client.credentials import Credentials
    from orchestra.client.exchange import CommandResult, Exchange, Output
    from orchestra.client.forward import PortForward
    from orchestra.client.proxy import ProxyResponse, proxy_request
    from orchestra.client.sync.client import SyncClient
    from orchestra.client.sync.proxy import sync_proxy_request
    from orchestra.client.sync.streams import SyncExchange, SyncLogStream, SyncPortForward, SyncWatch
    from orchestra.client.types import ObjectList, WatchEvent

__all__ = (
    "Client",
    "CommandResult",
    "Credentials",
    "Exchange",
    "ObjectList",
    "Output",
    "PortForward",
    "ProxyResponse",
    "SyncClient",
    "SyncExchange",
    "SyncLogStream",
    "SyncPortForward",
    "SyncWatch",
    "WatchEvent",
    "proxy_request",
    "sync_proxy_request",
)

_MODULES = {
    "Client": "client",
    "CommandResult": "exchange",
    "Credentials": "credentials",
    "Exchange": "exchange",
    "ObjectList": "types",
    "Output": "exchange",
    "PortForward": "forward",
    "ProxyResponse": "proxy",
    "SyncClient": "sync.client",
    "SyncExchange": "sync.streams",
    "SyncLogStream": "sync.streams",
    "SyncPortForward": "sync.streams",
    "SyncWatch": "sync.streams",
    "WatchEvent": "types",
    "proxy_request": "proxy",
    "sync_proxy_request": "sync.proxy",
}


def __getattr__(name: str) -> Any:
    """Imports a public name at its first use, so that importing a submodule need not load asyncio."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    value = globals()[name] = getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
