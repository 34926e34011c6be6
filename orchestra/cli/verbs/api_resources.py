"""Implements `orchestra api-resources` and `orchestra api-versions`, which work like kubectl's.

Unlike kubectl, they do not use API discovery for the built-in kinds. Only the custom kinds are fetched from a
master.
"""

from collections.abc import Sequence

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.resources.arguments import aggregated_versions, preferred_versions, use_kubectl_hint
from orchestra.cli.session import Session
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.resources import Resource, built_in


async def _fetch_custom_kinds(session: Session) -> Sequence[Kind]:
    """Returns the cluster's custom kinds. If no master answers, it prints a warning and returns none.

    If the cluster has aggregated API servers, it also tells the user to use kubectl for their kinds.
    """
    try:
        custom_kinds = await session.custom_kinds()
    except OrchestraError as error:
        session.warn(f"Warning: custom kinds are left out: {error}")
        return ()
    if aggregated := await aggregated_versions(session):
        session.hint(f"Warning: {use_kubectl_hint(aggregated)}")
    return custom_kinds


def _select_resources(session: Session, custom_kinds: Sequence[Kind]) -> list[Resource | Kind]:
    """Returns the built-in and custom resources that match the flags, in the order of --sort-by."""
    options = session.options
    # Like kubectl, list a kind only once in each API group. So HorizontalPodAutoscalers are listed only in
    # autoscaling/v2, but Events both in v1 and in events.k8s.io/v1.
    built_in_resources: list[Resource | Kind] = [
        resource for resource in built_in() if not resource.is_view or resource.group != resource.stored.group
    ]
    kinds = [
        kind
        for kind in (*built_in_resources, *preferred_versions(custom_kinds))
        if ("api-group" not in session.given_flags or kind.group == options.api_group)
        and ("namespaced" not in session.given_flags or kind.namespaced == options.namespaced)
        and set(options.verbs) <= set(kind.verbs)
        and set(options.categories) <= set(kind.categories)
    ]
    if options.sort_by == "kind":
        return sorted(kinds, key=lambda kind: kind.kind)
    return sorted(kinds, key=lambda kind: (kind.group if not options.sort_by else "", kind.plural))


async def _api_resources(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    if options.sort_by not in ("", "name", "kind"):
        raise UsageError("--sort-by accepts only name or kind")
    if options.output not in ("", "wide", "name"):
        raise UsageError(f"--output {options.output} is not available: wide or name")
    kinds = _select_resources(session, await _fetch_custom_kinds(session))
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
    session.reject_arguments()
    custom_versions = {kind.api_version for kind in await _fetch_custom_kinds(session)}
    for version in sorted(custom_versions | {kind.api_version for kind in built_in()}):
        session.print_line(version)
    return 0


COMMANDS = (
    Command(
        "api-resources",
        "Print the resources that the server knows.",
        usage="[options]",
        flags=(
            Flag("api-group", "List only the resources of this API group."),
            Flag("categories", "List only the resources in these categories.", type="list"),
            Flag(
                "namespaced",
                "List only namespaced resources. With =false, list only cluster-scoped resources.",
                type="bool",
            ),
            NO_HEADERS,
            Flag("output", "The output format: wide or name.", short="o"),
            Flag("sort-by", "The column to sort by: name or kind."),
            Flag("verbs", "List only the resources that support these verbs.", type="list"),
        ),
        examples="orchestra api-resources -o wide\norchestra api-resources --namespaced=false",
        run=_api_resources,
    ),
    Command(
        "api-versions",
        "Print the API versions that the server knows.",
        examples="orchestra api-versions",
        run=_api_versions,
    ),
)
