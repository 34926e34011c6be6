"""The subcommands of `orchestra create` for ServiceAccounts, their tokens, and RBAC roles and bindings.

They take the same flags as kubectl's.
"""

import math
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources.arguments import parse_kind, with_custom_kinds
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.from_flags import parse_key_values
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.objects.kinds import (
    CLUSTER_ROLE,
    CLUSTER_ROLE_BINDING,
    ROLE,
    ROLE_BINDING,
    SERVICE_ACCOUNT,
    Kind,
)

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RoleBindingLike, RoleLike
    from orchestra.pb import rbac


async def _create_object(kind: Kind[Any], session: Session) -> int:
    printer = ChangePrinter(session)
    obj = kind.new()
    obj.metadata.name = session.single_argument(what="NAME")
    if kind in (ROLE, CLUSTER_ROLE):
        await _fill_role(obj, session)
    elif kind is not SERVICE_ACCOUNT:
        _fill_binding(obj, session)
    await printer.create(obj)
    printer.finish()
    return 0


async def _fill_role(role: "RoleLike", session: Session) -> None:
    """Adds the rules from the flags to a Role or a ClusterRole: one rule for each API group."""
    options = session.options
    # Only `create clusterrole` has these two flags.
    paths = getattr(options, "non_resource_url", [])
    if labels := getattr(options, "aggregation_rule", ""):
        if options.verb or options.resource or paths:
            raise UsageError("--aggregation-rule cannot be used with verbs, resources or URLs")
        cast("rbac.ClusterRole", role).aggregationRule.clusterRoleSelectors.add(
            matchLabels=parse_key_values(labels, what="label")
        )
        return
    if not options.verb or not (options.resource or paths):
        raise UsageError("at least one --verb and one --resource must be specified")
    resources_by_group: dict[str, list[str]] = {}
    for word in options.resource:
        name, slash, subresource = word.partition("/")
        # "users" and "groups" are not kinds. They exist only in rules for the verb `impersonate`.
        if "." not in name and name not in ("*", "users", "groups"):
            # Expands a name such as `deploy` to PLURAL.GROUP (`deployments.apps`).
            kind = await with_custom_kinds(session, partial(parse_kind, name))
            name = kind.resource
        plural, _, group = name.partition(".")
        resources_by_group.setdefault(group, []).append(plural + slash + subresource)
    for group, resources in sorted(resources_by_group.items()):
        role.rules.add(
            verbs=options.verb, apiGroups=[group], resources=resources, resourceNames=options.resource_name
        )
    if paths:
        role.rules.add(verbs=options.verb, nonResourceURLs=paths)


def _fill_binding(binding: "RoleBindingLike", session: Session) -> None:
    """Sets the role and the subjects of a RoleBinding or a ClusterRoleBinding from the flags."""
    options = session.options
    # Only `create rolebinding` has --role.
    role = getattr(session.options, "role", "")
    if bool(role) == bool(options.clusterrole):
        raise UsageError(
            "exactly one of --clusterrole or --role must be specified"
            if hasattr(options, "role")
            else "--clusterrole is required"
        )
    binding.roleRef.apiGroup = ROLE.group
    binding.roleRef.name = role or options.clusterrole
    binding.roleRef.kind = (ROLE if role else CLUSTER_ROLE).kind
    for kind, names in (("User", options.user), ("Group", options.group)):
        for name in names:
            binding.subjects.add(kind=kind, apiGroup=ROLE.group, name=name)
    for word in options.serviceaccount:
        namespace, _, name = word.partition(":")
        if not namespace or not name:
            raise UsageError(f'--serviceaccount must be NAMESPACE:NAME, got "{word}"')
        binding.subjects.add(kind=SERVICE_ACCOUNT.kind, namespace=namespace, name=name)


async def _create_token(session: Session) -> int:
    options = session.options
    name = session.single_argument(what="SERVICEACCOUNT")
    seconds = math.ceil(options.duration)
    pod = options.bound_object_name
    make_private(session.out)
    session.print_line(
        await session.client.create_token(
            session.namespace, name, seconds=seconds, audiences=options.audience, pod=pod
        )
    )
    return 0


_ROLE_FLAGS = (
    Flag("verb", "The verbs that the role allows.", type="list"),
    Flag("resource", "The resources that it covers, such as pods, pods/log or jobs.batch.", type="list"),
    Flag("resource-name", "Restrict the role to the object with this name; may be repeated.", type="array"),
)
_CLUSTER_ROLE_FLAGS = (
    *_ROLE_FLAGS,
    Flag("non-resource-url", "Paths that the role allows, such as /version.", type="list"),
    Flag("aggregation-rule", "Aggregate the rules of the ClusterRoles with these labels (k=v,...)."),
)
_BINDING_FLAGS = (
    Flag("clusterrole", "The ClusterRole to grant, such as view, edit or admin."),
    Flag("user", "A user to grant the role to; may be repeated.", type="array"),
    Flag("group", "A group to grant the role to; may be repeated.", type="array"),
    Flag(
        "serviceaccount",
        "A ServiceAccount to grant the role to (NAMESPACE:NAME); may be repeated.",
        type="array",
    ),
)
# For each subcommand: the kind that it creates, its own flags, and the arguments of its example.
_KINDS = (
    (SERVICE_ACCOUNT, (), "deployer"),
    (ROLE, _ROLE_FLAGS, "pod-reader --verb=get,list,watch --resource=pods"),
    (CLUSTER_ROLE, _CLUSTER_ROLE_FLAGS, "node-reader --verb=get,list --resource=nodes"),
    (
        ROLE_BINDING,
        (*_BINDING_FLAGS, Flag("role", "The Role to grant.")),
        "dev --clusterrole=edit --group=dev",
    ),
    (CLUSTER_ROLE_BINDING, _BINDING_FLAGS, "ada --clusterrole=view --user=ada"),
)

ACCESS_COMMANDS = (
    *(
        Command(
            f"create {word}",
            f"Create a {kind.kind}.",
            "NAME [options]",
            (DRY_RUN, OUTPUT, SHOW_MANAGED_FIELDS, FIELD_MANAGER, VALIDATE, *flags),
            f"orchestra create {word} {example}",
            partial(_create_object, kind),
        )
        for kind, flags, example in _KINDS
        for word in (kind.singular, *kind.short_names)
    ),
    Command(
        "create token",
        "Print a new token for a ServiceAccount. For a machine's join token, see `orchestra token create`.",
        "SERVICEACCOUNT [options]",
        (
            Flag("duration", "How long the token is valid. 0 means one hour.", type="duration"),
            Flag(
                "audience", "The token's audience (default: the API server); may be repeated.", type="array"
            ),
            Flag("bound-object-kind", "The kind of --bound-object-name.", default="Pod", choices=("Pod",)),
            Flag(
                "bound-object-name", "Bind the token to this pod, so that it expires when the pod is deleted."
            ),
        ),
        "orchestra create token deployer --duration 24h",
        _create_token,
    ),
)
