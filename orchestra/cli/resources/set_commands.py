"""The flags and the common steps of the subcommands of `orchestra set`, such as `set image` and `set env`.

A subcommand passes `change_all` a function that modifies one object in place. `change_all` gets the objects,
calls that function, and sends the differences to the server as patches.
"""

from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase

from orchestra.base.errors import DeadlineExceeded, OrchestraError, Reported, Unavailable, UsageError
from orchestra.cli.flags import (
    ALL,
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    SHOW_MANAGED_FIELDS,
    Flag,
)
from orchestra.cli.printing.names import object_name
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import FoundObjects, find, target_of
from orchestra.cli.session import Session
from orchestra.objects.codec import to_json
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.patches.diff import three_way
from orchestra.pb import core

FLAGS = (
    ALL,
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    Flag(
        "local",
        "Change only the manifests of -f, to print them with -o. The cluster is not changed.",
        type="bool",
    ),
    SHOW_MANAGED_FIELDS,
    OUTPUT,
    KUSTOMIZE,
    RECURSIVE,
    SELECTOR,
)
CONTAINERS = Flag(
    "containers", "The name of the containers to change; * matches any text.", short="c", default="*"
)
TARGETS_USAGE = "(-f FILE | TYPE NAME | TYPE/NAME)"


def pod_spec_of(obj: ApiObject) -> core.PodSpec:
    """The spec of a pod or of an object's pod template. Raises: OrchestraError."""
    pod_or_template = obj if isinstance(obj, core.Pod) else template_of(obj)
    if pod_or_template is None:
        raise OrchestraError(f"{object_name(obj)} is not a pod and has no pod template")
    return pod_or_template.spec


def containers_of(obj: ApiObject, pattern: str) -> list[core.Container]:
    """The containers and init containers whose names match. Raises: OrchestraError if none does."""
    spec = pod_spec_of(obj)
    containers = [*spec.initContainers, *spec.containers]
    found = [each for each in containers if fnmatchcase(each.name, pattern)]
    if not found:
        known = ", ".join(each.name for each in containers)
        raise OrchestraError(
            f'unable to find container named "{pattern}" in {object_name(obj)} (it has: {known})'
        )
    return found


async def find_targets(session: Session, arguments: Sequence[str]) -> FoundObjects:
    """Gets the objects that the arguments or the flags name: from the server, or with --local from files."""
    options = session.options
    # `find` reads the objects' types and names from the session.
    session.arguments = list(arguments)
    if not options.local:
        return await find(session)
    if arguments or not options.filename:
        raise UsageError("--local changes only manifests: name them with -f FILE")
    if options.dry_run == "server":
        raise UsageError("--local does not contact the server: leave out --dry-run=server")
    from orchestra.cli.resources.files import load
    from orchestra.objects.selectors import parse_label_selector

    loaded = load(options.filename, recursive=options.recursive)
    selector = parse_label_selector(options.selector)
    if loaded.problems:
        raise Reported(loaded.problems)
    # From here on, --local behaves like --dry-run=client, which sends no patches.
    options.dry_run = "client"
    return FoundObjects([obj for obj in loaded.objects if selector.matches(obj.metadata.labels)])


async def change_all(
    session: Session, arguments: Sequence[str], change: Callable[[ApiObject], None], action: str
) -> int:
    """Applies `change` to each named object, with one patch each. Returns the exit code.

    A failure for one object does not stop the others. `action` is printed after a changed object's name, such
    as "image updated".
    """
    found = await find_targets(session, arguments)
    changes = ChangePrinter(session)
    if not found.objects and not found.failures:
        session.warn("No resources found")
    for obj in found.objects:
        try:
            await _change(session, changes, obj, change, action)
        except (Unavailable, DeadlineExceeded):
            raise
        except OrchestraError as error:
            found.failures.append(error)
    changes.finish()
    found.raise_failures()
    return 0


async def _change(
    session: Session, changes: ChangePrinter, obj: ApiObject, change: Callable[[ApiObject], None], action: str
) -> None:
    before = to_json(obj)
    change(obj)
    # With `before` as both the last applied and the live state, the three-way diff is an ordinary strategic
    # merge patch from `before` to the changed object.
    patch = three_way(type(obj), before, to_json(obj), before)
    if patch and not changes.is_client_dry_run:
        # Only `set selector` has the flag --resource-version.
        if version := getattr(session.options, "resource_version", ""):
            patch["metadata"] = {"resourceVersion": version}
        obj = await session.client.patch(*target_of(obj), patch, dry_run=changes.is_server_dry_run)
    changes.report(obj, action if patch else "unchanged")
