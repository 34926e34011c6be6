"""Implements `orchestra replace`, which overwrites whole objects with manifests, like `kubectl replace`."""

from orchestra.base.errors import ApiError, DeadlineExceeded, NotFound, Reported, Unavailable, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SHOW_MANAGED_FIELDS,
    VALIDATE,
    Flag,
)
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.custom import load_with_custom_kinds
from orchestra.cli.resources.files import LoadedManifests, set_namespaces
from orchestra.cli.resources.finding import filenames, request_namespace, target_of
from orchestra.cli.resources.manifest_errors import validate_locally, write_manifest
from orchestra.cli.resources.stored_mistakes import accept_stored_mistakes
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.objects.kinds import ApiObject, kind_of


async def _replace(session: Session) -> int:
    session.reject_arguments()
    if not filenames(session):
        raise UsageError("must specify -f: a file, a folder, or - for standard input")
    changes = ChangePrinter(session)
    loaded = await load_with_custom_kinds(session, filenames(session), validate=session.options.validate)
    # --force creates the object again, so it must be valid.
    if not session.options.force:
        await accept_stored_mistakes(session, loaded)
    if not loaded.objects and not loaded.problems:
        raise UsageError("no objects passed to replace")
    set_namespaces(loaded.objects, session.settings.namespace, session.settings.is_namespace_explicit)
    session.warn_all(loaded.warnings)
    failures = [*loaded.problems]
    for obj in loaded.objects:
        try:
            changes.report(await _replace_object(session, changes, loaded, obj), "replaced")
        except (Unavailable, DeadlineExceeded):
            raise
        except (ApiError, Reported) as error:
            failures += format_error(error)
    changes.finish()
    if failures:
        raise Reported(failures)
    return 0


async def _replace_object(
    session: Session, changes: ChangePrinter, loaded: LoadedManifests, obj: ApiObject
) -> ApiObject:
    """Updates one object, or with --force deletes and creates it. Returns the stored object."""
    recreates = session.options.force and not changes.is_server_dry_run
    if changes.is_client_dry_run or recreates:
        # Checks a custom object against its schema, so that errors show before the old object is deleted.
        # Objects of built-in kinds were validated when they were loaded.
        await validate_locally(session, loaded, obj)
    if changes.is_client_dry_run:
        return obj
    if recreates:
        await _delete_existing(session, changes, obj)
    elif not obj.metadata.resourceVersion and not kind_of(obj).is_built_in:
        # Custom resources allow no unconditional update: it must have a resourceVersion.
        obj.metadata.resourceVersion = (await session.client.get(*target_of(obj))).metadata.resourceVersion
    write = session.client.create if recreates else session.client.update
    return await write_manifest(
        session, loaded, obj, lambda dry_run: write(obj, dry_run=dry_run), dry_run=changes.is_server_dry_run
    )


async def _delete_existing(session: Session, changes: ChangePrinter, obj: ApiObject) -> None:
    """Deletes the existing object, if there is one, and waits until it is gone."""
    kind = kind_of(obj)
    name = obj.metadata.name
    try:
        old, removed = await session.client.delete(
            kind, request_namespace(kind, obj.metadata.namespace), name, grace_seconds=0
        )
    except NotFound:
        return
    changes.line(f'{qualified_kind(kind)} "{name}" deleted')
    if not removed:
        await wait_until_deleted(session.client, old)


COMMANDS = (
    Command(
        "replace",
        "Replace resources with those of a file or standard input. Fields that a manifest omits are removed.",
        "-f FILENAME [options]",
        (
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            DRY_RUN,
            OUTPUT,
            SHOW_MANAGED_FIELDS,
            FIELD_MANAGER,
            VALIDATE,
            Flag("force", "Delete the resource at once, and create it again.", type="bool"),
        ),
        """
        orchestra get pod web -o yaml | sed 's/app:1/app:2/' | orchestra replace -f -
        # An object with fields that cannot be changed, such as an immutable configmap
        orchestra replace --force -f web.yaml
        """,
        _replace,
        takes_files=True,
    ),
)
