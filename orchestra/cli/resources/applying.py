"""Loads the manifests of -f and applies them, client-side or server-side, for `apply` and `diff`."""

from functools import partial
from typing import Any, Final

from orchestra.base.errors import ApiError, Conflict, Reported, UsageError
from orchestra.cli.errors import format_error
from orchestra.cli.flags import Flag
from orchestra.cli.resources.custom import load_with_custom_kinds
from orchestra.cli.resources.dry_run import PlannedObjects
from orchestra.cli.resources.files import LoadedManifests, namespaces_first, set_namespaces
from orchestra.cli.resources.finding import filenames
from orchestra.cli.resources.manifest_errors import is_kind_pending, validate_locally, write_manifest
from orchestra.cli.resources.stored_mistakes import accept_stored_mistakes
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.selectors import parse_label_selector

SERVER_SIDE: Final = Flag(
    "server-side",
    "Record who owns each field, and refuse to change those of other managers. A manifest may be partial.",
    type="bool",
)
FORCE_CONFLICTS: Final = Flag(
    "force-conflicts", "With --server-side: take fields from their other managers.", type="bool"
)

_ADVICE: Final = (
    "These fields have other managers. You have three options:",
    "* To take the fields over, repeat the command with --force-conflicts.",
    "* To leave them to their managers, remove them from the manifest.",
    "* To share them, give them their present values in the manifest.",
)


class Applier:
    """Applies the objects of a command line's manifests. `objects` has them in the order to apply them."""

    @classmethod
    async def read(cls, session: Session) -> "Applier":
        """Checks the flags and loads the manifests. Raises: UsageError, Reported, ApiError."""
        options = session.options
        session.reject_arguments()
        if options.force_conflicts and not options.server_side:
            raise UsageError("--force-conflicts only works with --server-side")
        if options.server_side and getattr(options, "dry_run", "") == "client":
            raise UsageError(
                "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
            )
        if not filenames(session):
            raise UsageError("must specify -f: a file, a folder, or - for standard input")
        validate = getattr(options, "validate", "strict")
        # A manifest for server-side apply may be partial: it has only the fields that its manager owns.
        loaded = await load_with_custom_kinds(
            session, filenames(session), validate=validate, partial=options.server_side
        )
        await accept_stored_mistakes(session, loaded)
        return cls(session, loaded)

    def __init__(self, session: Session, loaded: LoadedManifests) -> None:
        options = session.options
        self._session = session
        self.loaded = loaded
        # In a dry run, the objects that earlier calls of `apply` would have stored.
        self._planned = PlannedObjects()
        self.objects = namespaces_first(self.loaded.objects)
        set_namespaces(self.objects, session.settings.namespace, session.settings.is_namespace_explicit)
        if options.selector:
            selector = parse_label_selector(options.selector)
            self.objects = [obj for obj in self.objects if selector.matches(obj.metadata.labels)]

    async def apply(self, obj: ApiObject, *, dry_run: bool) -> tuple[ApiObject, str]:
        """Applies one of the objects. Returns the resulting object, and an outcome such as "created".

        Raises: ApiError, and Reported for validation errors in the manifest.
        """
        if dry_run and await is_kind_pending(self._session, obj):
            # The object's CustomResourceDefinition is only in the manifests, so the server cannot dry-run it.
            await validate_locally(self._session, self.loaded, obj)
            return obj, "created"
        send = partial(self._send, obj)
        result, outcome = await write_manifest(self._session, self.loaded, obj, send, dry_run=dry_run)
        if dry_run:
            self._planned.add(result)
        return result, outcome

    async def _send(self, obj: ApiObject, dry_run: bool) -> tuple[ApiObject, str]:
        client = self._session.client
        options = self._session.options
        # A dry run stores nothing, so admission would not find an object from an earlier manifest, such as
        # the Namespace of `obj`. Unlike Kubernetes, Orchestra lets a request include such objects
        # (`planned`), and the server treats them as existing.
        planned = self._planned.needed_by(obj)
        written = self.loaded.manifests[id(obj)].data
        if not options.server_side:
            return await client.apply(obj, dry_run=dry_run, planned=planned, manifest=written)
        manifest: Any = obj
        if kind_of(obj).is_built_in:
            # Send the manifest as it is written: a protobuf message cannot represent null or an empty list.
            manifest = written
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


def apply_error_lines(error: ApiError | Reported) -> list[str]:
    """Returns the lines to print for a failed apply, with advice if field managers conflict."""
    # A Conflict lists fields (`violations`) if it is about their managers.
    if isinstance(error, Conflict) and error.violations:
        return [f"error: {error.message}", *_ADVICE]
    return format_error(error)
