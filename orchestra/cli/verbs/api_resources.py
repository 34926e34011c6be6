"""`orchestra api-resources` and `api-versions` print the built-in kinds and the cluster's custom ones."""

from collections.abc import Sequence

from orchestra.base.errors import NotSupported, OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.resources.arguments import aggregated_versions, only_kubectl, preferred
from orchestra.cli.session import Session
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.resources import Resource, built_in


async def _custom_kinds(session: Session) -> Sequence[Kind]:
    """The cluster's custom kinds. Both commands also work without a master, and then say so."""
    try:
        custom = await session.custom_kinds()
    except NotSupported:
        return ()
    except OrchestraError as error:
        session.warn(f"Warning: custom kinds are left out: {error}")
        return ()
    if aggregated := await aggregated_versions(session):
        session.hint(f"Warning: {only_kubectl(aggregated)}")
    return custom


def _chosen(session: Session, custom: Sequence[Kind]) -> list[Resource | Kind]:
    options = session.options
    # Of several versions of a resource, kubectl lists the preferred one.
    served: list[Resource | Kind] = [
        one for one in built_in() if not one.is_view or one.group != one.stored.group
    ]
    kinds = [
        kind
        for kind in (*served, *preferred(custom))
        if ("api-group" not in session.given or kind.group == options.api_group)
        and ("namespaced" not in session.given or kind.namespaced == options.namespaced)
        and set(options.verbs) <= set(kind.verbs)
        and set(options.categories) <= set(kind.categories)
    ]
    if options.sort_by == "kind":
        return sorted(kinds, key=lambda kind: kind.kind)
    return sorted(kinds, key=lambda kind: (kind.group if not options.sort_by else "", kind.plural))


async def _api_resources(session: Session) -> int:
    session.take_no_words()
    options = session.options
    if options.sort_by not in ("", "name", "kind"):
        raise UsageError("--sort-by accepts only name or kind")
    if options.output not in ("", "wide", "name"):
        raise UsageError(f"--output {options.output} is not available: wide or name")
    kinds = _chosen(session, await _custom_kinds(session))
    if options.output == "name":
        session.write("".join(kind.resource + "\n" for kind in kinds))
        return 0
    wide = options.output == "wide"
    header = [
        "NAME",
        "SHORTNAMES",
        "APIVERSION",
        "NAMESPACED",
        "KIND",
        *(["VERBS", "CATEGORIES"] if wide else []),
    ]
    rows = [
        [
            kind.plural,
            ",".join(kind.short_names),
            kind.api_version,
            str(kind.namespaced).lower(),
            kind.kind,
            *([",".join(kind.verbs), ",".join(kind.categories)] if wide else []),
        ]
        for kind in kinds
    ]
    session.write(plain_table(header, rows, headers=not options.no_headers))
    return 0


async def _api_versions(session: Session) -> int:
    session.take_no_words()
    custom = {kind.api_version for kind in await _custom_kinds(session)}
    for version in sorted(custom | {kind.api_version for kind in built_in()}):
        session.say(version)
    return 0


COMMANDS = (
    Command(
        "api-resources",
        "Print the resources that the server knows.",
        "[options]",
        (
            Flag("api-group", "Only resources of this API group."),
            Flag("categories", "Only resources of these categories.", shape="list"),
            Flag(
                "namespaced",
                "Only resources with a namespace; with =false, only those without.",
                shape="bool",
            ),
            NO_HEADERS,
            Flag("output", "wide or name.", "o"),
            Flag("sort-by", "name or kind."),
            Flag("verbs", "Only resources that support these verbs.", shape="list"),
        ),
        "orchestra api-resources -o wide\norchestra api-resources --namespaced=false",
        _api_resources,
    ),
    Command(
        "api-versions",
        "Print the API versions that the server knows.",
        examples="orchestra api-versions",
        run=_api_versions,
    ),
)
