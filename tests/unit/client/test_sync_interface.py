"""`SyncClient`, and all that it returns, has the public members and parameters of its asyncio counterpart."""

import inspect
from operator import attrgetter

import pytest

from orchestra.client import Client, Credentials, SyncClient
from orchestra.client.exchange import Exchange
from orchestra.client.forward import PortForward
from orchestra.client.streams import LogStream, Watch
from orchestra.client.sync.wrapping import Wrapper

STREAMS = {
    Watch: lambda client: client.watch("pods"),
    LogStream: lambda client: client.logs("default", "web"),
    Exchange: lambda client: client.connect("default", "web", 80),
    PortForward: lambda client: client.port_forward("default", "web", 80),
}
# The properties, such as `vpn`, that have the calls of a service.
SERVICES = [
    name
    for name, member in vars(Client).items()
    if isinstance(member, property) and member.fget.__annotations__["return"] is not str
]
PARTS = {
    "client": lambda client: client,
    **{kind.__name__: part for kind, part in STREAMS.items()},
    **{name: attrgetter(name) for name in SERVICES},
}


def parameters(function: object) -> list[tuple[object, ...]]:
    return [(each.name, each.kind, each.default) for each in inspect.signature(function).parameters.values()]


def public_members(obj: object) -> dict[str, object]:
    names = (name for name in dir(obj) if not name.startswith("_") and name != "is_cut_off")
    members = {name: getattr(obj, name) for name in names}
    return {
        name: parameters(member) if inspect.ismethod(member) else None for name, member in members.items()
    }


@pytest.mark.parametrize("part", PARTS)
def test_members_and_parameters_are_the_same(part: str) -> None:
    """If this fails, see "Add a method to the client" in CONTRIBUTING.md."""
    original = PARTS[part](Client("127.0.0.1:1", credentials=Credentials()))
    blocking = PARTS[part](SyncClient("127.0.0.1:1", credentials=Credentials()))
    assert isinstance(blocking, Wrapper)
    assert public_members(blocking) == public_members(original)


def test_the_constructors_are_the_same() -> None:
    assert inspect.signature(SyncClient) == inspect.signature(Client)
