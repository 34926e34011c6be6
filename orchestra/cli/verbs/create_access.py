"""The subcommands of `orchestra create` for service accounts, tokens, roles and their bindings."""

import math
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, MANAGED_FIELDS, OUTPUT, VALIDATE, Flag
from orchestra.cli.resources.arguments import kind_word, with_custom_kinds
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.generated import key_values
from orchestra.cli.session import Session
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


async def _create(kind: Kind[Any], session: Session) -> int:
    changes = Changes(session)
    made = kind.new()
    made.metadata.name = session.one_word("NAME")
    if kind in (ROLE, CLUSTER_ROLE):
        await _fill_role(made, session)
    elif kind is not SERVICE_ACCOUNT:
        _fill_binding(made, session)
    await changes.create(made)
    changes.finish()
    return 0


async def _fill_role(role: "RoleLike", session: Session) -> None:
    options = session.options
    paths = getattr(options, "non_resource_url", [])
    if labels := getattr(options, "aggregation_rule", ""):
        if options.verb or options.resource or paths:
            raise UsageError("--aggregation-rule cannot be used with verbs, resources or URLs")
        cast("rbac.ClusterRole", role).aggregationRule.clusterRoleSelectors.add(
            matchLabels=key_values(labels, "label")
        )
        return
    if not options.verb or not (options.resource or paths):
        raise UsageError("at least one --verb and one --resource must be specified")
    by_group: dict[str, list[str]] = {}
    for word in options.resource:
        name, slash, part = word.partition("/")
        if "." not in name and name not in ("*", "users", "groups"):
            name = (await with_custom_kinds(session, partial(kind_word, name))).resource
        plural, _, group = name.partition(".")
        by_group.setdefault(group, []).append(plural + slash + part)
    for group, resources in sorted(by_group.items()):
        role.rules.add(
            verbs=options.verb, apiGroups=[group], resources=resources, resourceNames=options.resource_name
        )
    if paths:
        role.rules.add(verbs=options.verb, nonResourceURLs=paths)


def _fill_binding(binding: "RoleBindingLike", session: Session) -> None:
    options = session.options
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


async def _token(session: Session) -> int:
    options = session.options
    name = session.one_word("SERVICEACCOUNT")
    seconds = math.ceil(options.duration)
    pod = options.bound_object_name
    session.say(
        await session.client.create_token(
            session.namespace, name, seconds=seconds, audiences=options.audience, pod=pod
        )
    )
    return 0


_RULE = (
    Flag("verb", "The verbs that the role allows.", shape="list"),
    Flag("resource", "Its resources, as pods, pods/log or keys.orchestra.dev.", shape="list"),
    Flag("resource-name", "Only the object with this name; may be repeated.", shape="array"),
)
_CLUSTER_RULE = (
    *_RULE,
    Flag("non-resource-url", "Paths that the role allows, such as /version.", shape="list"),
    Flag("aggregation-rule", "Collect the rules of the ClusterRoles with these labels (k=v,...)."),
)
_SUBJECTS = (
    Flag("clusterrole", "The ClusterRole to grant, such as view, edit or admin."),
    Flag("user", "A user that gets it; may be repeated.", shape="array"),
    Flag("group", "A group that gets it; may be repeated.", shape="array"),
    Flag("serviceaccount", "A ServiceAccount that gets it (NAMESPACE:NAME); may be repeated.", shape="array"),
)
_KINDS = (
    (SERVICE_ACCOUNT, (), "deployer"),
    (ROLE, _RULE, "pod-reader --verb=get,list,watch --resource=pods"),
    (CLUSTER_ROLE, _CLUSTER_RULE, "node-reader --verb=get,list --resource=nodes"),
    (ROLE_BINDING, (*_SUBJECTS, Flag("role", "The Role to grant.")), "dev --clusterrole=edit --group=dev"),
    (CLUSTER_ROLE_BINDING, _SUBJECTS, "ada --clusterrole=view --user=ada"),
)

ACCESS = (
    *(
        Command(
            f"create {word}",
            f"Create a {kind.kind}.",
            "NAME [options]",
            (DRY_RUN, OUTPUT, MANAGED_FIELDS, FIELD_MANAGER, VALIDATE, *flags),
            f"orchestra create {word} {example}",
            partial(_create, kind),
        )
        for kind, flags, example in _KINDS
        for word in (kind.singular, *kind.short_names)
    ),
    Command(
        "create token",
        "Print a token of a ServiceAccount. For a new machine, see `orchestra token create`.",
        "SERVICEACCOUNT [options]",
        (
            Flag("duration", "How long it lasts (0: an hour).", shape="duration"),
            Flag(
                "audience", "The service that it is for, in place of the API; may be repeated.", shape="array"
            ),
            Flag("bound-object-kind", "The kind of --bound-object-name.", default="Pod", choices=("Pod",)),
            Flag("bound-object-name", "A pod with which it ends."),
        ),
        "orchestra create token deployer --duration 24h",
        _token,
    ),
)
