"""Implements `orchestra image`, which lists, pulls and removes container images.

The subcommands work on nodes, through a master that relays each request. With --masters, `ls` and `rm` work
on the cluster registry instead.
"""

import json
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.errors import ApiError, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import is_connection_failure
from orchestra.cli.flags import NO_HEADERS, SELECTOR, Flag
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.control.home.nodes import away_nodes
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import Reference, parse_reference
from orchestra.objects.kinds import NODE, SECRET
from orchestra.objects.pods.images import docker_configs_of, format_pull_progress
from orchestra.objects.printers.ages import human_duration

if TYPE_CHECKING:
    from orchestra.pb.images_v1_pb2 import Image

_PROGRESS_INTERVAL_SECONDS: Final = 1.0


def _parse_references(session: Session) -> list[Reference]:
    if not session.arguments:
        raise UsageError("name an image, such as nginx:1.29")
    try:
        return list(dict.fromkeys(map(parse_reference, session.arguments)))
    except FormatError as error:
        raise UsageError(str(error)) from None


def _targets_registry(session: Session) -> bool:
    """Whether --masters is given. Raises: UsageError if nodes are selected too."""
    if session.options.masters and (session.options.node or session.options.selector):
        raise UsageError("--masters does not go with --node or --selector")
    return bool(session.options.masters)


async def _run_on_nodes(
    session: Session, action: Callable[[str], Awaitable[None]], *, stays_at_home: bool = False
) -> list[str]:
    """Runs `action` concurrently for each node that the flags select. Returns the distinct error lines.

    With `stays_at_home`, an away node is left out unless a flag selects it.
    """
    nodes = session.options.node
    selector = session.options.selector
    if nodes and selector:
        raise UsageError("give --node or --selector, not both")
    if not nodes:
        listed = (await session.client.list(NODE, labels=selector)).items
        away = away_nodes(listed) if stays_at_home and not selector else {}
        for name in away:
            session.warn(f"The public node {name} is left out. To include it, use --node={name}.")
        nodes = [each.metadata.name for each in listed if each.metadata.name not in away]
    if not nodes:
        raise OrchestraError(f"no node matches {selector}" if selector else "the cluster has no nodes")

    async def attempt(node: str) -> str:
        """Returns the error for this node, or "" after success."""
        try:
            await action(node)
        except ApiError as error:
            if is_connection_failure(error):
                # The master is unreachable, so the message does not name the node.
                return "\n".join(session.error_lines(error))
            return f"error: node/{node}: {error}"
        return ""

    errors = await session.gather(map(attempt, dict.fromkeys(nodes)))
    return list(dict.fromkeys(error for error in errors if error))


def _raise_failures(failures: Sequence[str]) -> int:
    """Raises an error with the distinct lines of `failures`. If there are none, returns the exit code 0."""
    if failures:
        raise Reported(list(dict.fromkeys(failures)))
    return 0


def _digest_text(session: Session, digest: str) -> str:
    """Returns a digest's first 12 hexadecimal digits, or with `-o wide` the whole digest."""
    return digest if session.options.output == "wide" else digest.partition(":")[2][:12]


def _print_images(
    session: Session, header: Sequence[str], rows: list[list[str]], json_items: list[Any]
) -> None:
    """Prints `json_items` if `-o json` is given, and otherwise `rows` as a table."""
    if session.options.output == "json":
        session.print_line(json.dumps(json_items, indent=4))
    elif rows:
        session.write(plain_table(header, sorted(rows), headers=not session.options.no_headers))
    else:
        session.warn("No images found")


async def _list_images(session: Session) -> int:
    session.reject_arguments()
    if _targets_registry(session):
        from orchestra.cli.masters_images import list_tags

        tags = await list_tags(session)
        rows = [[each.name, _digest_text(session, each.digest), size_text(each.size_bytes)] for each in tags]
        _print_images(session, ("IMAGE", "DIGEST", "COMPRESSED"), rows, [each._asdict() for each in tags])
        return 0
    # Pairs of a node's name and one of its images.
    found: list[tuple[str, Image]] = []

    async def fetch_images(node: str) -> None:
        found.extend([(node, each) for each in await session.client.node_images(node)])

    failures = await _run_on_nodes(session, fetch_images)
    rows = []
    items = []
    for node, image in sorted(found, key=lambda each: (each[0], each[1].id)):
        # An image's id is REPOSITORY@DIGEST.
        repository, _, digest = image.id.partition("@")
        used = "in use" if image.in_use else f"{human_duration(image.unused_seconds)} ago"
        for name in image.names or [f"{repository}:<none>"]:
            rows.append([node, name, _digest_text(session, digest), size_text(image.size_bytes), used])
        fields = {
            field.name: getattr(image, field.name)
            for field in image.DESCRIPTOR.fields
            if field.name != "settings"
        }
        items.append({"node": node, **fields, "names": list(image.names)})
    if found or not failures:
        _print_images(session, ("NODE", "IMAGE", "DIGEST", "SIZE", "LAST USED"), rows, items)
    return _raise_failures(failures)


async def _pull(session: Session) -> int:
    references = _parse_references(session)
    docker_configs = []
    failures = []
    for name in session.options.secret:
        secret = await session.client.get(SECRET, session.namespace, name)
        configs = docker_configs_of(secret)
        if not configs:
            raise OrchestraError(f'secret "{name}" has no login: see orchestra create secret docker-registry')
        docker_configs += configs
    for reference in references:
        failures += await _run_on_nodes(
            session, partial(_pull_on_node, session, str(reference), docker_configs), stays_at_home=True
        )
    return _raise_failures(failures)


async def _pull_on_node(session: Session, name: str, docker_configs: Sequence[bytes], node: str) -> None:
    """Makes one node pull an image, and prints the progress. The Docker configs hold the registry logins."""
    shown_at = time.monotonic()
    shown = ""

    def progress(received_bytes: int, total_bytes: int) -> None:
        nonlocal shown_at, shown
        line = f"node/{node}: pulling {name}{format_pull_progress(received_bytes, total_bytes)}"
        if line != shown and time.monotonic() - shown_at >= _PROGRESS_INTERVAL_SECONDS:
            shown_at = time.monotonic()
            shown = line
            session.hint(line)

    image = await session.client.pull_image(
        node, name, secrets=docker_configs, progress=progress, timeout=session.options.request_timeout or None
    )
    session.print_line(f"node/{node}: {name} pulled ({size_text(image.size_bytes)})")


async def _remove_images(session: Session) -> int:
    references = _parse_references(session)
    failures = []
    if _targets_registry(session):
        from orchestra.cli.masters_images import remove_all

        return _raise_failures(await remove_all(session, references))
    for reference in references:
        failures += await _remove_from_nodes(session, reference)
    return _raise_failures(failures)


async def _remove_from_nodes(session: Session, reference: Reference) -> list[str]:
    """Removes an image from those of the selected nodes that have it. Returns the error lines."""
    # A node may list the image under either of two names: nginx:1 if it came from the cluster registry, and
    # otherwise docker.io/library/nginx:1.
    names = set(reference.names_on_nodes())
    removed = []

    async def remove(node: str) -> None:
        if any(names & {each.id, *each.names} for each in await session.client.node_images(node)):
            await session.client.remove_image(node, str(reference), timeout=session.options.request_timeout)
            session.print_line(f"node/{node}: {reference} removed")
            removed.append(node)

    failures = await _run_on_nodes(session, remove)
    if not failures and not removed:
        return [f"error: none of the nodes has {reference}: see orchestra image ls"]
    return failures


async def _prune(session: Session) -> int:
    session.reject_arguments()

    async def prune(node: str) -> None:
        removed = await session.client.prune_images(node, timeout=session.options.request_timeout)
        for image in removed:
            session.print_line(f"node/{node}: {', '.join(image.names) or image.id} removed")
        if not removed:
            session.print_line(f"node/{node}: no unused images")

    return _raise_failures(await _run_on_nodes(session, prune))


_NODE_FLAGS: Final = (
    Flag("node", "A node's name; may be repeated. Default: all nodes.", type="list"),
    SELECTOR,
)
_MASTERS_FLAG: Final = Flag("masters", "Work on the cluster registry, and not on the nodes.", type="bool")


def command(*subcommands: Command) -> Command:
    return Command(
        "image",
        "List, pull, remove, save and load images.",
        "SUBCOMMAND [options]",
        examples="orchestra image ls",
        commands=(
            Command(
                "image ls",
                "List the images of nodes, or of the cluster registry.",
                "[--node=NAME | -l SELECTOR | --masters] [options]",
                (
                    _MASTERS_FLAG,
                    NO_HEADERS,
                    *_NODE_FLAGS,
                    Flag(
                        "output",
                        "The output format: json, or wide for a table with whole digests.",
                        short="o",
                        choices=("", "wide", "json"),
                    ),
                ),
                """
                    orchestra image ls
                    orchestra image ls --masters
                    """,
                _list_images,
            ),
            Command(
                "image prune",
                "On each node, remove the images that no pod uses.",
                "[--node=NAME | -l SELECTOR]",
                _NODE_FLAGS,
                "orchestra image prune --node pi-kitchen",
                _prune,
            ),
            Command(
                "image pull",
                "Pull images onto nodes before a pod needs them.",
                "IMAGE... [--node=NAME | -l SELECTOR] [options]",
                (
                    *_NODE_FLAGS,
                    Flag("secret", "A pull secret of the namespace; may be repeated.", type="list"),
                ),
                """
                    orchestra image pull nginx:1.29 redis:7
                    orchestra image pull ghcr.io/team/web:2 --secret ghcr -l tier=front
                    """,
                _pull,
            ),
            Command(
                "image rm",
                "Remove the named images from nodes, or with --masters from the cluster registry. A node "
                "keeps an image that a pod uses.",
                "IMAGE... [--node=NAME | -l SELECTOR | --masters]",
                (_MASTERS_FLAG, *_NODE_FLAGS),
                """
                    orchestra image rm nginx:1.29
                    orchestra image rm web:1 --masters
                    """,
                _remove_images,
            ),
            *subcommands,
        ),
    )
