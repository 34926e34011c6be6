"""Implements `orchestra auth whoami` and `orchestra auth can-i`, which work like kubectl's."""

from contextlib import suppress
from functools import partial

from orchestra.base.errors import Forbidden, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS, Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.resources.arguments import parse_kind, with_custom_kinds
from orchestra.cli.session import Session
from orchestra.objects.kinds import NAMESPACE, Kind
from orchestra.objects.kinds.resources import view_named
from orchestra.objects.strategies.role import RULE_COLUMNS, rule_rows
from orchestra.pb import rbac


async def _can_i(session: Session) -> int:
    if session.options.list:
        return await _list_rules(session)
    if len(session.arguments) != 2:
        raise UsageError("you must specify two arguments: VERB, and TYPE, TYPE/NAME or a path")
    verb, word = session.arguments
    resource, _, name = (word, "", "") if word.startswith("/") else word.partition("/")
    namespace = session.namespace
    if (kind := await _resolve_kind(session, resource)) is not None:
        # If the user named a view, such as `events.events.k8s.io`, RBAC must be checked for the view's group.
        resource = (view_named(resource) or kind).resource
        if not kind.namespaced:
            # A request for a Namespace counts as a request within that namespace.
            namespace = name if kind is NAMESPACE else ""
    elif resource == "*":
        # All resources in all API groups.
        resource = "*.*"
    elif "." not in resource and not resource.startswith("/") and resource not in ("users", "groups"):
        session.hint(f"Warning: the server doesn't have a resource type '{resource}'")
    allowed = await session.client.can_i(
        verb, resource, namespace, name, subresource=session.options.subresource
    )
    if not session.options.quiet:
        session.print_line("yes" if allowed else "no")
    return 0 if allowed else 1


async def _resolve_kind(session: Session, word: str) -> Kind | None:
    """Returns the kind that an argument names, or None.

    RBAC rules also name URL paths, `*`, and the `users` and `groups` that may be impersonated.
    """
    if not word.startswith("/") and word not in ("*", "users", "groups"):
        with suppress(UsageError, Forbidden):
            return await with_custom_kinds(session, partial(parse_kind, word))
    return None


async def _list_rules(session: Session) -> int:
    session.reject_arguments()
    rules = [
        rbac.PolicyRule(
            verbs=each.verbs,
            apiGroups=each.groups,
            resources=each.resources,
            resourceNames=each.names,
            nonResourceURLs=each.paths,
        )
        for each in await session.client.rules(session.namespace)
    ]
    session.write(plain_table(RULE_COLUMNS, rule_rows(rules), headers=not session.options.no_headers))
    return 0


async def _whoami(session: Session) -> int:
    session.reject_arguments()
    output_format = session.options.output
    if output_format and output_format not in FORMATTERS:
        raise UsageError("--output must be 'yaml' or 'json'")
    user = await session.client.whoami()
    if output_format:
        status = {"userInfo": {"username": user.name, "groups": list(user.groups)}}
        session.write(
            FORMATTERS[output_format](
                {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview", "status": status}
            )
        )
    else:
        session.write(
            plain_table(
                ("ATTRIBUTE", "VALUE"), (("Username", user.name), ("Groups", f"[{' '.join(user.groups)}]"))
            )
        )
    return 0


COMMANDS = (
    Command(
        "auth",
        "Show who you are, and what you may do.",
        "SUBCOMMAND [options]",
        examples="orchestra auth can-i create deployments --as ada --as-group dev",
        commands=(
            Command(
                "auth can-i",
                "Check whether an action is allowed. The exit code is 1 if it is not.",
                "(VERB TYPE[/NAME] | VERB PATH | --list) [options]",
                (
                    ALL_NAMESPACES,
                    NO_HEADERS,
                    Flag("list", "Print everything that your roles allow.", type="bool"),
                    Flag("quiet", "Print nothing, and only set the exit code.", "q", type="bool"),
                    Flag("subresource", "A subresource, such as log, exec or scale."),
                ),
                """
                orchestra auth can-i get pods --subresource=log
                orchestra auth can-i --list -n shop --as system:serviceaccount:shop:default
                """,
                _can_i,
            ),
            Command(
                "auth whoami",
                "Print your user and groups.",
                "[-o json|yaml]",
                (Flag("output", "The output format: json or yaml.", "o"),),
                "orchestra auth whoami",
                _whoami,
            ),
        ),
    ),
)
