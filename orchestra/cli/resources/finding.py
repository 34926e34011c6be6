"""Gets the objects that a command line names by arguments, selectors or manifests.

Most verbs start by calling `find`. An object that does not exist does not stop the command: the verb handles
the other objects, and then raises `Reported` with a line for each failure.

The argument `all`, as in `get all`, stands for a set of common kinds. It differs from the flag --all.
"""

from collections.abc import Sequence
from typing import Generic

from orchestra.base.errors import Forbidden, InternalError, NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.errors import format_error
from orchestra.cli.resources.arguments import Selection, select_built_in, select_with_custom_kinds
from orchestra.cli.session import Session
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER, ApiObject, Kind, ObjectT, ObjectT_co, kind_of


class FoundObjects(Generic[ObjectT_co]):
    """The objects that were found, and the failures."""

    def __init__(self, objects: Sequence[ObjectT_co] = (), *, as_list: bool = False) -> None:
        self.objects = [*objects]
        # The errors for objects that do not exist, and for manifests that cannot be parsed.
        self.failures: list[OrchestraError] = []
        # Whether the command line asked for a list, so that even a single object is printed as one.
        self.as_list = as_list

    def ignore_missing(self) -> None:
        """Drops the failures of named objects that do not exist."""
        self.failures = [failure for failure in self.failures if not isinstance(failure, NotFound)]

    def raise_failures(self) -> None:
        """Raises Reported, with a line for each failure, if there are any."""
        if self.failures:
            raise Reported([line for failure in self.failures for line in format_error(failure)])


def filenames(session: Session) -> list[str]:
    """Returns the values of -f, or an empty list if the command lacks that flag."""
    names: list[str] = getattr(session.options, "filename", [])
    return names


def request_namespace(kind: Kind, namespace: str) -> str:
    """Returns the namespace to put in a request for this kind: "" if the kind is cluster-scoped."""
    return namespace if kind.namespaced else ""


async def get_all(
    session: Session, targets: Sequence[tuple[Kind, str, str]], *, with_unreadable: bool = False
) -> FoundObjects:
    """Gets objects by kind, namespace and name.

    With `with_unreadable`, an object whose stored data the server cannot decode is returned with nothing but
    its name and namespace, so that `orchestra delete` can still delete it.
    """

    async def get_one(kind: Kind, namespace: str, name: str) -> ApiObject | NotFound:
        try:
            return await session.client.get(kind, request_namespace(kind, namespace), name)
        except NotFound as error:
            return error
        except InternalError as error:
            # If the server cannot decode a stored object, it puts that object's name into `error.name`.
            if not (with_unreadable and error.name == name):
                raise
            obj = kind.new()
            obj.metadata.name = name
            obj.metadata.namespace = request_namespace(kind, namespace)
            return obj

    found = FoundObjects(as_list=len(targets) != 1)
    for answer in await session.gather(get_one(*target) for target in targets):
        if isinstance(answer, NotFound):
            found.failures.append(answer)
        else:
            found.objects.append(answer)
    return found


async def list_all(session: Session, kinds: Sequence[Kind], namespace: str) -> FoundObjects:
    """Lists all objects of the kinds that match the selectors."""
    labels = getattr(session.options, "selector", "")
    fields = getattr(session.options, "field_selector", "")

    async def items(kind: Kind) -> Sequence[ApiObject]:
        try:
            return (
                await session.client.list(
                    kind, request_namespace(kind, namespace), labels=labels, fields=fields
                )
            ).items
        except (NotFound, Forbidden) as error:
            # The argument `all` skips a custom kind that has just been deleted. It also skips autoscalers and
            # custom kinds if listing them is forbidden, since a role for workloads often lacks them.
            is_forbidden_autoscaler = kind is HORIZONTAL_POD_AUTOSCALER and isinstance(error, Forbidden)
            may_be_unavailable = is_forbidden_autoscaler or not kind.is_built_in
            if may_be_unavailable and "all" in ",".join(session.arguments).split(","):
                return ()
            raise

    return FoundObjects(
        [obj for found in await session.gather(map(items, kinds)) for obj in found], as_list=True
    )


def check_arguments(session: Session, selection: Selection, *, need_names: bool) -> None:
    """Checks that the command line names objects in exactly one way.

    With `need_names`, a kind alone is not enough: it takes names, a selector or --all. Raises: UsageError.
    """
    options = session.options
    has_selector = bool(getattr(options, "selector", "")) or bool(getattr(options, "field_selector", ""))
    has_all_flag = bool(getattr(options, "all", False))
    if filenames(session):
        if session.arguments:
            raise UsageError(
                "when paths are provided as input, you may not specify resource arguments as well"
            )
        return
    if not selection.kinds:
        raise UsageError(
            "you must provide one or more resources by argument or filename: -f FILE, TYPE NAME or TYPE/NAME"
        )
    if selection.targets and has_selector:
        raise UsageError("name cannot be provided when a selector is specified")
    if selection.targets and has_all_flag:
        raise UsageError("setting 'all' parameter but found a non empty selector or a name")
    if selection.targets and not session.namespace and any(kind.namespaced for kind, _ in selection.targets):
        raise UsageError("a resource cannot be retrieved by name across all namespaces")
    if need_names and not (selection.targets or has_selector or has_all_flag):
        raise UsageError("resource(s) were provided, but no name was specified")


async def find(
    session: Session,
    *,
    arguments: Sequence[str] | None = None,
    need_names: bool = True,
    with_unreadable: bool = False,
    custom: bool = False,
) -> FoundObjects:
    """Gets the objects that the command line names by file, by name, or by kind and selectors.

    arguments: used in place of the session's positional arguments. With -f, both are then ignored.
    need_names: see `check_arguments`.
    with_unreadable: see `get_all`.
    custom: whether the verb supports custom resources. If not, they are left out of the argument `all`, and
        ignored in manifests.
    Raises: UsageError, ApiError; Reported if the manifests have errors and yield no object at all.
    """
    names = filenames(session)
    select = select_with_custom_kinds if custom else select_built_in
    selection = (
        Selection() if names else await select(session, session.arguments if arguments is None else arguments)
    )
    # With -f, the check only rejects positional arguments. It is skipped if `arguments` is given.
    if not names or arguments is None:
        check_arguments(session, selection, need_names=need_names)
    if names:
        targets, load_errors = await targets_in_manifests(session, custom=custom)
        found = await get_all(session, targets, with_unreadable=with_unreadable)
        found.failures += load_errors
        return found
    if selection.targets:
        targets = [(kind, session.namespace, name) for kind, name in selection.targets]
        return await get_all(session, targets, with_unreadable=with_unreadable)
    return await list_all(session, selection.kinds, session.namespace)


def target_of(obj: ObjectT) -> tuple[Kind[ObjectT], str, str]:
    """An object's kind, namespace and name."""
    return kind_of(obj), obj.metadata.namespace, obj.metadata.name


async def targets_in_manifests(
    session: Session, *, custom: bool
) -> tuple[list[tuple[Kind, str, str]], list[Reported]]:
    """Returns the kind, namespace and name of each object in the files of -f, and the errors of parsing.

    The other fields of the manifests need not be valid.

    Raises: UsageError, ApiError; Reported if the files have errors and yield no object at all.
    """
    from orchestra.cli.resources.custom import load_with_custom_kinds
    from orchestra.cli.resources.files import set_namespaces
    from orchestra.objects.selectors import parse_label_selector

    loaded = await load_with_custom_kinds(session, filenames(session), by_name=True)
    if not custom:
        loaded.objects[:] = [obj for obj in loaded.objects if kind_of(obj).is_built_in]
    load_errors = [Reported(loaded.problems)] if loaded.problems else []
    if not loaded.objects:
        raise load_errors[0] if load_errors else UsageError("no objects passed")
    set_namespaces(loaded.objects, session.settings.namespace, session.settings.is_namespace_explicit)
    # As with `apply -l`, the selector applies to the labels in the manifests.
    selector = parse_label_selector(getattr(session.options, "selector", ""))
    selected = [obj for obj in loaded.objects if selector.matches(obj.metadata.labels)]
    return [target_of(obj) for obj in selected], load_errors
