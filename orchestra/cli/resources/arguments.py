"""Parses the arguments that name resources, as kubectl does: `pods`, `pod/web`, `deploy web api`, `all`.

Built-in kinds are known locally. The server is asked for its custom resources only if an argument needs them,
which saves a request for most commands. The functions here take them as `custom`, a list with one `Kind` for
each served version of each CustomResourceDefinition.

A `Kind` of a built-in type stands for the stored version. Each other version is a view: for example,
`hpa.v1.autoscaling` names a view, whose `stored` is the `Kind` for autoscaling/v2.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from orchestra.base.errors import ApiError, OrchestraError, UsageError
from orchestra.cli.session import Session
from orchestra.objects.kinds import API_SERVICE, KINDS, Kind, kind_named
from orchestra.objects.kinds.resources import Resource, view_named

T = TypeVar("T")


class Selection(NamedTuple):
    """The resources that the arguments name."""

    kinds: tuple[Kind, ...] = ()
    # The kind and the name of each named object. If there are none, all objects of `kinds` are meant.
    targets: tuple[tuple[Kind, str], ...] = ()
    # Whether the result may have several kinds, so that names are printed with their kinds.
    has_several_kinds: bool = False


class UnknownType(UsageError):
    """An argument names no known kind. `suggestion` is the most similar name of a kind, or ""."""

    def __init__(self, word: str, suggestion: str) -> None:
        hint = f', did you mean "{suggestion}"?' if suggestion else " (see orchestra api-resources)"
        super().__init__(f'the server doesn\'t have a resource type "{word}"{hint}')
        self.word = word
        self.suggestion = suggestion


def parse_kind(word: str, custom: Sequence[Kind] = ()) -> Kind:
    """Returns the built-in or custom kind that an argument such as `deploy` names. Raises: UnknownType."""
    kind = kind_named(word)
    if kind is None:
        view = view_named(word)
        if view is not None:
            kind = view.stored
    if kind is None and custom:
        from orchestra.objects.kinds.served import served_named

        kind = served_named(custom, word)
    if kind is None:
        raise UnknownType(word, _suggest_kind(word.lower(), custom))
    return kind


def _suggest_kind(word: str, custom: Sequence[Kind]) -> str:
    import difflib

    name, _, qualifier = word.partition(".")
    if "." not in qualifier:
        # The word does not end in a domain such as `example.com`, so compare it with names without a group.
        known = [
            name for kind in (*KINDS, *custom) for name in (kind.plural, kind.singular, *kind.short_names)
        ]
        return next(iter(difflib.get_close_matches(word, known, n=1, cutoff=0.7)), "")
    # First compare only the part before the dot, because a long common API group makes all names look alike.
    alike = [
        kind
        for kind in custom
        if difflib.get_close_matches(name, (kind.plural, kind.singular), n=1, cutoff=0.7)
    ]
    known = [name for kind in alike for name in (kind.resource, f"{kind.plural}.{kind.version}.{kind.group}")]
    return next(iter(difflib.get_close_matches(word, known, n=1, cutoff=0.5)), "")


async def with_custom_kinds(session: Session, look_up: Callable[[Sequence[Kind]], T]) -> T:
    """Calls `look_up` without custom kinds, and again with the cluster's if it raises UnknownType.

    Raises: UnknownType, ApiError.
    """
    try:
        return look_up(())
    except UnknownType as error:
        unknown = error
    try:
        custom = await session.custom_kinds()
    except OrchestraError:
        # A likely typo is reported even if the server cannot be reached.
        if unknown.suggestion:
            raise unknown from None
        raise
    try:
        return look_up(custom)
    except UnknownType as error:
        aggregated = await aggregated_versions(session)
        qualifier = error.word.lower().partition(".")[2]
        in_named_group = [each for each in aggregated if qualifier.endswith(each.partition("/")[0])]
        # Point to kubectl if the word has an aggregated API's group, or has no group and is no likely typo.
        if in_named_group or (aggregated and not error.suggestion and not qualifier):
            raise UsageError(f"{error}; {use_kubectl_hint(in_named_group or aggregated)}") from None
        raise


async def aggregated_versions(session: Session) -> list[str]:
    """Returns each GROUP/VERSION that aggregated servers serve, or [] if APIServices cannot be listed."""
    try:
        services = (await session.client.list(API_SERVICE)).items
    except ApiError:
        return []
    return [f"{each.spec.group}/{each.spec.version}" for each in services if each.spec.HasField("service")]


def use_kubectl_hint(versions: Sequence[str]) -> str:
    """Returns the hint for aggregated API versions, which this command line does not support."""
    return f"aggregated servers have the kinds of {', '.join(versions)}: use kubectl for those"


async def select_with_custom_kinds(session: Session, arguments: Sequence[str]) -> Selection:
    """Like `select`, but asks the server for its custom kinds if the arguments may name any."""
    if arguments and "all" in arguments[0].partition("/")[0].split(","):
        return select(arguments, await session.custom_kinds())
    return await with_custom_kinds(session, partial(select, arguments))


async def select_built_in(session: Session, arguments: Sequence[str]) -> Selection:
    """Like `select`, for a verb that supports only built-in kinds. A custom kind gets a specific error."""
    try:
        return select(arguments)
    except UnknownType as unknown:
        kind = await with_custom_kinds(session, partial(parse_kind, unknown.word))
    raise UsageError(f"{kind.resource} are custom objects, on which this command does not work")


def views_named(arguments: Sequence[str]) -> dict[Kind, Resource]:
    """Returns the views that arguments name, such as `hpa.v1.autoscaling`, by their stored kinds."""
    types = [word.partition("/")[0] for word in arguments if "/" in word] or arguments[:1]
    views = (view_named(part) for word in types for part in word.split(","))
    return {view.stored: view for view in views if view is not None}


def _parse_kinds(word: str, custom: Sequence[Kind]) -> tuple[Kind, ...]:
    found: dict[Kind, None] = {}
    for part in word.split(","):
        if not part:
            raise UsageError(f'arguments in resource form may not have empty parts: "{word}"')
        members = _category(part, custom) if part == "all" or (custom and not kind_named(part)) else ()
        found.update(dict.fromkeys(members or (parse_kind(part, custom),)))
    return tuple(found)


def _category(name: str, custom: Sequence[Kind]) -> list[Kind]:
    """Returns the kinds of a category such as `all` in kubectl's order, each in its preferred version."""
    built_in = [kind for kind in KINDS if name in kind.categories]
    built_in.sort(key=lambda kind: (kind.group, kind.plural if kind.group else ""))
    return [*built_in, *(kind for kind in preferred_versions(custom) if name in kind.categories)]


def preferred_versions(custom: Sequence[Kind]) -> list[Kind]:
    """Returns one version of each custom kind: the preferred one, which `custom` lists first."""
    first: dict[str, Kind] = {}
    for kind in custom:
        first.setdefault(kind.resource, kind)
    return list(first.values())


def select(arguments: Sequence[str], custom: Sequence[Kind] = ()) -> Selection:
    """Parses the arguments, which name built-in kinds or those of `custom`. Raises: UsageError."""
    if not arguments:
        return Selection()
    slashed = [word for word in arguments if "/" in word]
    if slashed and len(slashed) < len(arguments):
        raise UsageError(
            "there is no need to specify a resource type as a separate argument when passing arguments in "
            "resource/name form (e.g. 'orchestra get resource/<resource_name>' instead of 'orchestra get "
            "resource resource/<resource_name>')"
        )
    if slashed:
        return _select_by_type_and_name(arguments, custom)
    kinds = _parse_kinds(arguments[0], custom)
    several = len(kinds) > 1 or "all" in arguments[0].split(",")
    names = arguments[1:]
    if any(not name for name in names):
        raise UsageError("resource name may not be empty")
    return Selection(kinds, tuple((kind, name) for name in names for kind in kinds), several)


def _select_by_type_and_name(arguments: Sequence[str], custom: Sequence[Kind]) -> Selection:
    targets: list[tuple[Kind, str]] = []
    for word in arguments:
        kind, _, name = word.partition("/")
        if not kind or not name or "/" in name:
            raise UsageError(
                f'arguments in resource/name form must have a single resource and name: "{word}"'
            )
        targets.extend((found, name) for found in _parse_kinds(kind, custom))
    kinds = tuple(dict.fromkeys(kind for kind, _ in targets))
    return Selection(kinds, tuple(targets), len(kinds) > 1)
