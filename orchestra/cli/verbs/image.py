"""`orchestra image` lists, pulls and removes the images of nodes, and those of the masters' registry."""

import json
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.errors import ApiError, NotSupported, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import is_unreached
from orchestra.cli.flags import NO_HEADERS, SELECTOR, Flag
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.verbs.image_archives import LOAD, SAVE
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import Reference, parse_reference
from orchestra.objects.kinds import NODE, SECRET
from orchestra.objects.pods.images import docker_configs_of, format_pull_progress
from orchestra.objects.printers.ages import duration

if TYPE_CHECKING:
    from orchestra.pb.images_v1_pb2 import Image

_PROGRESS_S: Final = 1.0


def _references(session: Session) -> list[Reference]:
    if not session.words:
        raise UsageError("name an image, such as nginx:1.29")
    try:
        return list(dict.fromkeys(map(parse_reference, session.words)))
    except FormatError as error:
        raise UsageError(str(error)) from None


def _means_masters(session: Session) -> bool:
    if session.options.masters and (session.options.node or session.options.selector):
        raise UsageError("--masters does not go with --node or --selector")
    return bool(session.options.masters)


async def _on_nodes(session: Session, act: Callable[[str], Awaitable[None]]) -> list[str]:
    """Runs `act` on each node that the flags select. Returns an error line for each node that failed."""
    nodes = session.options.node
    selector = session.options.selector
    if nodes and selector:
        raise UsageError("give --node or --selector, not both")
    nodes = nodes or [each.metadata.name for each in (await session.client.list(NODE, labels=selector)).items]
    if not nodes:
        raise OrchestraError(f"no node matches {selector}" if selector else "the cluster has no nodes")

    async def attempt(node: str) -> str:
        try:
            await act(node)
        except NotSupported:
            return "error: a master is too old for images (0.3.0): upgrade it"
        except ApiError as error:
            if is_unreached(error):
                return "\n".join(session.sentences(error))
            return f"error: node/{node}: {error}"
        return ""

    return list(dict.fromkeys(filter(None, await session.gather(map(attempt, dict.fromkeys(nodes))))))


def _finish(failures: Sequence[str]) -> int:
    if failures:
        raise Reported(list(dict.fromkeys(failures)))
    return 0


def _digest(session: Session, digest: str) -> str:
    return digest if session.options.output == "wide" else digest.partition(":")[2][:12]


def _print(session: Session, header: Sequence[str], rows: list[list[str]], items: list[Any]) -> None:
    if session.options.output == "json":
        session.say(json.dumps(items, indent=4))
    elif rows:
        session.write(plain_table(header, sorted(rows), headers=not session.options.no_headers))
    else:
        session.warn("No images found")


async def _ls(session: Session) -> int:
    session.take_no_words()
    if _means_masters(session):
        from orchestra.cli.images.masters_images import list_tags

        tags = await list_tags(session)
        rows = [[each.name, _digest(session, each.digest), size_text(each.size_bytes)] for each in tags]
        _print(session, ("IMAGE", "DIGEST", "COMPRESSED"), rows, [each._asdict() for each in tags])
        return 0
    found: list[tuple[str, Image]] = []

    async def ask(node: str) -> None:
        found.extend([(node, each) for each in await session.client.node_images(node)])

    failures = await _on_nodes(session, ask)
    rows = []
    items = []
    for node, image in sorted(found, key=lambda each: (each[0], each[1].id)):
        repository, _, digest = image.id.partition("@")
        used = "in use" if image.in_use else f"{duration(image.unused_seconds)} ago"
        for name in image.names or [f"{repository}:<none>"]:
            rows.append([node, name, _digest(session, digest), size_text(image.size_bytes), used])
        fields = {field.name: getattr(image, field.name) for field in image.DESCRIPTOR.fields}
        items.append({"node": node, **fields, "names": list(image.names)})
    if found or not failures:
        _print(session, ("NODE", "IMAGE", "DIGEST", "SIZE", "LAST USED"), rows, items)
    return _finish(failures)


async def _pull(session: Session) -> int:
    references = _references(session)
    secrets = []
    failures = []
    for name in session.options.secret:
        if not (logins := docker_configs_of(await session.client.get(SECRET, session.namespace, name))):
            raise OrchestraError(f'secret "{name}" has no login: see orchestra create secret docker-registry')
        secrets += logins
    for reference in references:
        failures += await _on_nodes(session, partial(_pull_on, session, str(reference), secrets))
    return _finish(failures)


async def _pull_on(session: Session, name: str, secrets: Sequence[bytes], node: str) -> None:
    shown_at = time.monotonic()
    shown = ""

    def progress(arrived: int, total: int) -> None:
        nonlocal shown_at, shown
        line = f"node/{node}: pulling {name}{format_pull_progress(arrived, total)}"
        if line != shown and time.monotonic() - shown_at >= _PROGRESS_S:
            shown_at = time.monotonic()
            shown = line
            session.hint(line)

    image = await session.client.pull_image(
        node, name, secrets=secrets, progress=progress, timeout=session.options.request_timeout or None
    )
    session.say(f"node/{node}: {name} pulled ({size_text(image.size_bytes)})")


async def _rm(session: Session) -> int:
    references = _references(session)
    failures = []
    if _means_masters(session):
        from orchestra.cli.images.masters_images import remove_all

        return _finish(await remove_all(session, references))
    for reference in references:
        failures += await _remove(session, reference)
    return _finish(failures)


async def _remove(session: Session, reference: Reference) -> list[str]:
    names = set(reference.names_on_nodes())
    removed = []

    async def remove(node: str) -> None:
        if any(names & {each.id, *each.names} for each in await session.client.node_images(node)):
            await session.client.remove_image(node, str(reference), timeout=session.options.request_timeout)
            session.say(f"node/{node}: {reference} removed")
            removed.append(node)

    failures = await _on_nodes(session, remove)
    if not failures and not removed:
        return [f"error: none of the nodes has {reference}: see orchestra image ls"]
    return failures


async def _prune(session: Session) -> int:
    session.take_no_words()

    async def prune(node: str) -> None:
        removed = await session.client.prune_images(node, timeout=session.options.request_timeout)
        for image in removed:
            session.say(f"node/{node}: {', '.join(image.names) or image.id} removed")
        if not removed:
            session.say(f"node/{node}: no unused images")

    return _finish(await _on_nodes(session, prune))


_NODES: Final = (Flag("node", "A node's name; may be repeated. Default: all nodes.", shape="list"), SELECTOR)
_MASTERS: Final = Flag("masters", "The images of the masters' registry, not those of nodes.", shape="bool")

COMMANDS = (
    Command(
        "image",
        "List, pull, remove, save and load images.",
        "SUBCOMMAND [options]",
        examples="orchestra image ls",
        commands=(
            Command(
                "image ls",
                "List the images of nodes, or of the masters' registry.",
                "[--node=NAME | -l SELECTOR | --masters] [options]",
                (
                    _MASTERS,
                    NO_HEADERS,
                    *_NODES,
                    Flag("output", "wide prints whole digests.", short="o", choices=("", "wide", "json")),
                ),
                """
                    orchestra image ls
                    orchestra image ls --masters
                    """,
                _ls,
            ),
            Command(
                "image prune",
                "Remove the images that no pod uses from nodes.",
                "[--node=NAME | -l SELECTOR]",
                _NODES,
                "orchestra image prune --node pi-kitchen",
                _prune,
            ),
            Command(
                "image pull",
                "Have nodes pull images before a pod needs them.",
                "IMAGE... [--node=NAME | -l SELECTOR] [options]",
                (*_NODES, Flag("secret", "A pull secret of the namespace; may be repeated.", shape="list")),
                """
                    orchestra image pull nginx:1.29 redis:7
                    orchestra image pull ghcr.io/team/web:2 --secret ghcr -l tier=front
                    """,
                _pull,
            ),
            Command(
                "image rm",
                "Remove images that no pod uses from nodes, or images from the masters' registry.",
                "IMAGE... [--node=NAME | -l SELECTOR | --masters]",
                (_MASTERS, *_NODES),
                """
                    orchestra image rm nginx:1.29
                    orchestra image rm web:1 --masters
                    """,
                _rm,
            ),
            SAVE,
            LOAD,
        ),
    ),
)
