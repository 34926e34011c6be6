"""Gets the objects that a line names by arguments, selectors or manifests. Most verbs start with it."""

from collections.abc import Sequence
from typing import Generic

from orchestra.base.errors import Forbidden, InternalError, NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.errors import sentences
from orchestra.cli.resources.arguments import Selection, select_built_in, select_served
from orchestra.cli.session import Session
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER, ApiObject, Kind, ObjectT, ObjectT_co, kind_of


class Found(Generic[ObjectT_co]):
    """The objects found, and the failures: objects that do not exist, and manifests that name none.

    as_list: the request was for several objects, even if there is only one.
    """

    def __init__(self, objects: Sequence[ObjectT_co] = (), *, as_list: bool = False) -> None:
        self.objects = [*objects]
        self.failures: list[OrchestraError] = []
        self.as_list = as_list

    def ignore_missing(self) -> None:
        """Drops the failures of named objects that do not exist."""
        self.failures = [failure for failure in self.failures if not isinstance(failure, NotFound)]

    def raise_failures(self) -> None:
        """Raises Reported, with a line for each failure, if there are any."""
        if self.failures:
            raise Reported([line for failure in self.failures for line in sentences(failure)])


def filenames(session: Session) -> list[str]:
    """The values of -f."""
    names: list[str] = getattr(session.options, "filename", [])
    return names


def scope(kind: Kind, namespace: str) -> str:
    """The namespace for a request: "" for cluster-scoped kinds."""
    return namespace if kind.namespaced else ""


async def get_all(
    session: Session, targets: Sequence[tuple[Kind, str, str]], *, with_unreadable: bool = False
) -> Found:
    """Gets objects by kind, namespace and name.

    With `with_unreadable`, an object that is damaged in the store is returned with nothing but its name.
    """

    async def one(kind: Kind, namespace: str, name: str) -> ApiObject | NotFound:
        try:
            return await session.client.get(kind, scope(kind, namespace), name)
        except NotFound as error:
            return error
        except InternalError as error:
            if not (with_unreadable and error.name == name):
                raise
            obj = kind.new()
            obj.metadata.name, obj.metadata.namespace = name, scope(kind, namespace)
            return obj

    found = Found(as_list=len(targets) != 1)
    for answer in await session.gather(one(*target) for target in targets):
        if isinstance(answer, NotFound):
            found.failures.append(answer)
        else:
            found.objects.append(answer)
    return found


async def list_all(session: Session, kinds: Sequence[Kind], namespace: str) -> Found:
    """Lists all objects of the kinds that match the selectors."""
    labels = getattr(session.options, "selector", "")
    fields = getattr(session.options, "field_selector", "")

    async def items(kind: Kind) -> Sequence[ApiObject]:
        try:
            return (
                await session.client.list(kind, scope(kind, namespace), labels=labels, fields=fields)
            ).items
        except (NotFound, Forbidden) as error:
            # Older masters lack some kinds of `all`. Roles for 0.4.0 lack autoscalers and custom kinds.
            is_new = isinstance(error, NotFound) or kind is HORIZONTAL_POD_AUTOSCALER or not kind.is_built_in
            if is_new and "all" in ",".join(session.words).split(","):
                return ()
            raise

    return Found([obj for found in await session.gather(map(items, kinds)) for obj in found], as_list=True)


def check_words(session: Session, selection: Selection, *, need_names: bool) -> None:
    """Checks that the command line names objects in exactly one way. Raises: UsageError."""
    options = session.options
    chosen = bool(getattr(options, "selector", "")) or bool(getattr(options, "field_selector", ""))
    everything = bool(getattr(options, "all", False))
    if filenames(session):
        if session.words:
            raise UsageError(
                "when paths are provided as input, you may not specify resource arguments as well"
            )
        return
    if not selection.kinds:
        raise UsageError(
            "you must provide one or more resources by argument or filename: -f FILE, TYPE NAME or TYPE/NAME"
        )
    if selection.targets and chosen:
        raise UsageError("name cannot be provided when a selector is specified")
    if selection.targets and everything:
        raise UsageError("setting 'all' parameter but found a non empty selector or a name")
    if selection.targets and not session.namespace and any(kind.namespaced for kind, _ in selection.targets):
        raise UsageError("a resource cannot be retrieved by name across all namespaces")
    if need_names and not (selection.targets or chosen or everything):
        raise UsageError("resource(s) were provided, but no name was specified")


async def find(
    session: Session,
    *,
    words: Sequence[str] | None = None,
    need_names: bool = True,
    with_unreadable: bool = False,
    custom: bool = False,
) -> Found:
    """Gets the objects that the line names by file, by name, or by kind and selectors.

    custom: the verb works on custom objects too. Otherwise `all` and files stand for the other objects.
    Raises: UsageError, ApiError; Reported for manifests that name no object at all.
    """
    names = filenames(session)
    select = select_served if custom else select_built_in
    selection = Selection() if names else await select(session, session.words if words is None else words)
    if not names or words is None:
        check_words(session, selection, need_names=need_names)
    if names:
        return await _find_in_manifests(session, names, custom)
    if selection.targets:
        targets = [(kind, session.namespace, name) for kind, name in selection.targets]
        return await get_all(session, targets, with_unreadable=with_unreadable)
    return await list_all(session, selection.kinds, session.namespace)


def target_of(obj: ObjectT) -> tuple[Kind[ObjectT], str, str]:
    """An object's kind, namespace and name."""
    return kind_of(obj), obj.metadata.namespace, obj.metadata.name


async def _find_in_manifests(session: Session, names: Sequence[str], custom: bool) -> Found:
    """Gets the objects that manifests name. Only their kinds, namespaces and names have to be valid.

    Raises: UsageError, ApiError; Reported when no object is named.
    """
    from orchestra.cli.resources.custom import load_all
    from orchestra.cli.resources.files import set_namespaces

    loaded = await load_all(session, names, by_name=True)
    if not custom:
        loaded.objects[:] = [obj for obj in loaded.objects if kind_of(obj).is_built_in]
    mistakes = [Reported(loaded.problems)] if loaded.problems else []
    if not loaded.objects:
        raise mistakes[0] if mistakes else UsageError("no objects passed")
    set_namespaces(loaded.objects, session.settings.namespace, session.settings.namespace_given)
    found = await get_all(session, [target_of(obj) for obj in loaded.objects])
    found.failures += mistakes
    return found
