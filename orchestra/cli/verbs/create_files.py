"""Implements `orchestra create -f`, which creates the objects in manifests.

It is imported on demand, because the subcommands of `create` need no YAML parser.
"""

from orchestra.base.errors import ApiError, DeadlineExceeded, Reported, Unavailable, UsageError
from orchestra.cli.errors import format_error
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.custom import load_with_custom_kinds
from orchestra.cli.resources.dry_run import PlannedObjects
from orchestra.cli.resources.files import LoadedManifests, namespaces_first, set_namespaces
from orchestra.cli.resources.finding import filenames
from orchestra.cli.resources.manifest_errors import is_kind_pending, validate_locally, write_manifest
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject


async def create_from_files(session: Session) -> int:
    """Creates each object, also after another has failed. Returns the exit code."""
    paths = filenames(session)
    session.reject_arguments()
    if not paths:
        raise UsageError("must specify -f: a file, a folder, or - for standard input")
    changes = ChangePrinter(session)
    loaded = await load_with_custom_kinds(session, paths, validate=session.options.validate)
    if not loaded.objects and not loaded.problems:
        raise UsageError("no objects passed to create")
    set_namespaces(loaded.objects, session.settings.namespace, session.settings.is_namespace_explicit)
    error_lines = list(loaded.problems)
    session.warn_all((*loaded.warnings, *error_lines))
    planned = PlannedObjects()
    for obj in namespaces_first(loaded.objects):
        try:
            created = await _create_object(session, changes, loaded, obj, planned.needed_by(obj))
            if changes.is_server_dry_run:
                planned.add(created)
            changes.report(created, "created")
        except (Unavailable, DeadlineExceeded):
            raise
        except (ApiError, Reported) as error:
            lines = format_error(error)
            session.warn_all(lines)
            error_lines += lines
    changes.finish()
    return 1 if error_lines else 0


async def _create_object(
    session: Session,
    changes: ChangePrinter,
    loaded: LoadedManifests,
    obj: ApiObject,
    planned: list[ApiObject],
) -> ApiObject:
    """Creates one object of the manifests, and returns the result. A dry run may only validate it locally."""
    # The server cannot dry-run a custom object whose CustomResourceDefinition exists only in the manifests.
    if changes.is_client_dry_run or (changes.is_server_dry_run and await is_kind_pending(session, obj)):
        await validate_locally(session, loaded, obj)
        return obj
    return await write_manifest(
        session,
        loaded,
        obj,
        lambda dry_run: session.client.create(obj, dry_run=dry_run, planned=planned),
        dry_run=changes.is_server_dry_run,
    )
