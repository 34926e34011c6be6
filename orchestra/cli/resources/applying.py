"""What `apply` and `diff` share: the manifests of -f, and the two ways to apply one."""

from functools import partial
from typing import Any, Final

from orchestra.base.errors import ApiError, Conflict, Reported, UsageError
from orchestra.cli.errors import sentences
from orchestra.cli.flags import Flag
from orchestra.cli.resources.custom import load_all
from orchestra.cli.resources.dry_run import PlannedObjects
from orchestra.cli.resources.files import Loaded, namespaces_first, set_namespaces
from orchestra.cli.resources.finding import filenames
from orchestra.cli.resources.verdicts import check_here, is_only_defined, judged
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.selectors import parse_label_selector

SERVER_SIDE: Final = Flag(
    "server-side",
    "Record who owns each field, and refuse to change those of other managers. A manifest may be partial.",
    shape="bool",
)
FORCE_CONFLICTS: Final = Flag(
    "force-conflicts", "With --server-side: take fields from their other managers.", shape="bool"
)

_ADVICE: Final = (
    "These fields have other managers. There are three ways on:",
    "* To take the fields over, repeat the command with --force-conflicts.",
    "* To leave them to their managers, remove them from the manifest.",
    "* To share them, give them their present values in the manifest.",
)


class Applier:
    """The objects that a command line names, in the order in which they are applied."""

    @classmethod
    async def read(cls, session: Session) -> "Applier":
        """Reads the files. Raises: UsageError, Reported, ApiError."""
        options = session.options
        session.take_no_words()
        if options.force_conflicts and not options.server_side:
            raise UsageError("--force-conflicts only works with --server-side")
        if options.server_side and getattr(options, "dry_run", "") == "client":
            raise UsageError(
                "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
            )
        if not filenames(session):
            raise UsageError("must specify -f: a file, a folder, or - for standard input")
        validate = getattr(options, "validate", "strict")
        return cls(
            session,
            await load_all(session, filenames(session), validate=validate, partial=options.server_side),
        )

    def __init__(self, session: Session, loaded: Loaded) -> None:
        options = session.options
        self._session = session
        self.loaded = loaded
        self._planned = PlannedObjects()
        self.objects = namespaces_first(self.loaded.objects)
        set_namespaces(self.objects, session.settings.namespace, session.settings.namespace_given)
        if options.selector:
            selector = parse_label_selector(options.selector)
            self.objects = [obj for obj in self.objects if selector.matches(obj.metadata.labels)]

    async def apply(self, obj: ApiObject, *, dry_run: bool) -> tuple[ApiObject, str]:
        """Applies one of the objects. Returns the result, and the word that says what happened.

        Raises: ApiError, and Reported for the mistakes in a custom object.
        """
        if dry_run and await is_only_defined(self._session, obj):
            await check_here(self._session, self.loaded, obj)
            return obj, "created"
        send = partial(self._send, obj)
        result, outcome = await judged(self._session, self.loaded, obj, send, dry_run=dry_run)
        if dry_run:
            self._planned.add(result)
        return result, outcome

    async def _send(self, obj: ApiObject, dry_run: bool) -> tuple[ApiObject, str]:
        client = self._session.client
        options = self._session.options
        planned = self._planned.needed_by(obj)
        if not options.server_side:
            return await client.apply(obj, dry_run=dry_run, planned=planned)
        manifest: Any = obj
        if kind_of(obj).is_built_in:
            # The manifest as it is written: a message has no room for null, or for an empty list.
            manifest = self.loaded.found[id(obj)].data
            if kind_of(obj).namespaced:
                manifest = {
                    **manifest,
                    "metadata": {**manifest["metadata"], "namespace": obj.metadata.namespace},
                }
        answer = await client.server_apply(
            manifest,
            force=options.force_conflicts,
            field_manager=options.field_manager or "orchestra",
            dry_run=dry_run,
            planned=planned,
        )
        return answer, "serverside-applied"


def refusal(error: ApiError | Reported) -> list[str]:
    """The lines for an apply that failed, with the ways out of a conflict between managers."""
    if isinstance(error, Conflict) and error.violations:
        return [f"error: {error.message}", *_ADVICE]
    return sentences(error)
