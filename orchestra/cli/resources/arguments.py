"""Parses arguments that name resources: `pods`, `pod/web`, `deploy web api`, `po,svc`, `all`."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from orchestra.base.errors import ApiError, NotSupported, OrchestraError, UsageError
from orchestra.cli.session import Session
from orchestra.objects.kinds import API_SERVICE, KINDS, Kind, kind_named
from orchestra.objects.kinds.resources import Resource, view_named

T = TypeVar("T")


class Selection(NamedTuple):
    """The resources that arguments name. No targets: all objects of the kinds.

    several: the answer may have several kinds, so names are printed with their kinds.
    """

    kinds: tuple[Kind, ...] = ()
    targets: tuple[tuple[Kind, str], ...] = ()
    several: bool = False


class UnknownType(UsageError):
    """A word names no kind. near: the most similar name of one, or ""."""

    def __init__(self, word: str, near: str) -> None:
        hint = f', did you mean "{near}"?' if near else " (see orchestra api-resources)"
        super().__init__(f'the server doesn\'t have a resource type "{word}"{hint}')
        self.word = word
        self.near = near


def kind_word(word: str, custom: Sequence[Kind] = ()) -> Kind:
    """The built-in kind or the one of `custom` that a word names. Raises: UnknownType."""
    kind = kind_named(word)
    if kind is None and (view := view_named(word)) is not None:
        kind = view.stored
    if kind is None and custom:
        from orchestra.objects.kinds.served import served_named

        kind = served_named(custom, word)
    if kind is None:
        raise UnknownType(word, _near(word.lower(), custom))
    return kind


def _near(word: str, custom: Sequence[Kind]) -> str:
    import difflib

    name, _, where = word.partition(".")
    if "." not in where:
        known = [
            name for kind in (*KINDS, *custom) for name in (kind.plural, kind.singular, *kind.short_names)
        ]
        return next(iter(difflib.get_close_matches(word, known, 1, 0.7)), "")
    # Names that share only a long group are not alike.
    alike = [kind for kind in custom if difflib.get_close_matches(name, (kind.plural, kind.singular), 1, 0.7)]
    known = [name for kind in alike for name in (kind.resource, f"{kind.plural}.{kind.version}.{kind.group}")]
    return next(iter(difflib.get_close_matches(word, known, 1, 0.5)), "")


async def with_custom_kinds(session: Session, look_up: Callable[[Sequence[Kind]], T]) -> T:
    """Returns what `look_up` finds among the built-in kinds, or else with the cluster's custom kinds.

    Raises: UnknownType, ApiError.
    """
    try:
        return look_up(())
    except UnknownType as error:
        unknown = error
    try:
        custom = await session.custom_kinds()
    except OrchestraError as error:
        # A slip of the finger is told without a master too.
        if unknown.near:
            raise unknown from None
        if isinstance(error, NotSupported):
            raise UsageError(f"{unknown}; {error}") from None
        raise
    try:
        return look_up(custom)
    except UnknownType as error:
        aggregated = await aggregated_versions(session)
        where = error.word.lower().partition(".")[2]
        named = [each for each in aggregated if where.endswith(each.partition("/")[0])]
        if named or (aggregated and not error.near and not where):
            raise UsageError(f"{error}; {only_kubectl(named or aggregated)}") from None
        raise


async def aggregated_versions(session: Session) -> list[str]:
    """The API versions that other servers serve; none if the user may not know them."""
    try:
        services = (await session.client.list(API_SERVICE)).items
    except ApiError:
        return []
    return [f"{each.spec.group}/{each.spec.version}" for each in services if each.spec.HasField("service")]


def only_kubectl(versions: Sequence[str]) -> str:
    """What to say of aggregated API versions."""
    return f"aggregated servers have the kinds of {', '.join(versions)}: use kubectl for those"


async def select_served(session: Session, words: Sequence[str]) -> Selection:
    """`select`, which asks the master for its custom kinds if the words may mean any."""
    if words and "all" in words[0].partition("/")[0].split(","):
        with suppress(NotSupported):
            return select(words, await session.custom_kinds())
    return await with_custom_kinds(session, partial(select, words))


async def select_built_in(session: Session, words: Sequence[str]) -> Selection:
    """`select`, for a verb that works on built-in kinds only. It says so if the words name a custom one."""
    try:
        return select(words)
    except UnknownType as unknown:
        kind = await with_custom_kinds(session, partial(kind_word, unknown.word))
    raise UsageError(f"{kind.resource} are custom objects, on which this command does not work")


def views_named(words: Sequence[str]) -> dict[Kind, Resource]:
    """The views that arguments name, such as `hpa.v1.autoscaling`, by their stored kinds."""
    types = [word.partition("/")[0] for word in words if "/" in word] or words[:1]
    views = (view_named(part) for word in types for part in word.split(","))
    return {view.stored: view for view in views if view is not None}


def _kinds(word: str, custom: Sequence[Kind]) -> tuple[Kind, ...]:
    found: dict[Kind, None] = {}
    for part in word.split(","):
        if not part:
            raise UsageError(f'arguments in resource form may not have empty parts: "{word}"')
        members = _category(part, custom) if part == "all" or (custom and not kind_named(part)) else ()
        found.update(dict.fromkeys(members or (kind_word(part, custom),)))
    return tuple(found)


def _category(name: str, custom: Sequence[Kind]) -> list[Kind]:
    """The kinds of a category such as `all` in kubectl's order, each in its preferred version."""
    built_in = [kind for kind in KINDS if name in kind.categories]
    built_in.sort(key=lambda kind: (kind.group, kind.plural if kind.group else ""))
    return [*built_in, *(kind for kind in preferred(custom) if name in kind.categories)]


def preferred(custom: Sequence[Kind]) -> list[Kind]:
    """The first version of each kind."""
    first: dict[str, Kind] = {}
    for kind in custom:
        first.setdefault(kind.resource, kind)
    return list(first.values())


def select(words: Sequence[str], custom: Sequence[Kind] = ()) -> Selection:
    """Parses the arguments, which name built-in kinds or those of `custom`. Raises: UsageError."""
    if not words:
        return Selection()
    slashed = [word for word in words if "/" in word]
    if slashed and len(slashed) < len(words):
        raise UsageError(
            "there is no need to specify a resource type as a separate argument when passing arguments in "
            "resource/name form (e.g. 'orchestra get resource/<resource_name>' instead of 'orchestra get "
            "resource resource/<resource_name>')"
        )
    if slashed:
        return _slashed(words, custom)
    kinds = _kinds(words[0], custom)
    several = len(kinds) > 1 or "all" in words[0].split(",")
    names = words[1:]
    if any(not name for name in names):
        raise UsageError("resource name may not be empty")
    return Selection(kinds, tuple((kind, name) for name in names for kind in kinds), several)


def _slashed(words: Sequence[str], custom: Sequence[Kind]) -> Selection:
    targets: list[tuple[Kind, str]] = []
    for word in words:
        kind, _, name = word.partition("/")
        if not kind or not name or "/" in name:
            raise UsageError(
                f'arguments in resource/name form must have a single resource and name: "{word}"'
            )
        targets.extend((found, name) for found in _kinds(kind, custom))
    kinds = tuple(dict.fromkeys(kind for kind, _ in targets))
    return Selection(kinds, tuple(targets), len(kinds) > 1)
