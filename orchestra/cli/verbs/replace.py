"""`orchestra replace` replaces whole objects by those of manifests."""

from orchestra.base.errors import ApiError, DeadlineExceeded, NotFound, Reported, Unavailable, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    MANAGED_FIELDS,
    OUTPUT,
    RECURSIVE,
    VALIDATE,
    Flag,
)
from orchestra.cli.printing.words import qualified
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.custom import load_all
from orchestra.cli.resources.files import Loaded, set_namespaces
from orchestra.cli.resources.finding import filenames, scope, target_of
from orchestra.cli.resources.verdicts import check_here, judged
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import gone
from orchestra.objects.kinds import ApiObject, kind_of


async def _replace(session: Session) -> int:
    session.take_no_words()
    if not filenames(session):
        raise UsageError("must specify -f: a file, a folder, or - for standard input")
    changes = Changes(session)
    loaded = await load_all(session, filenames(session), validate=session.options.validate)
    if not loaded.objects and not loaded.problems:
        raise UsageError("no objects passed to replace")
    set_namespaces(loaded.objects, session.settings.namespace, session.settings.namespace_given)
    session.warn_all(loaded.warnings)
    failures = [*loaded.problems]
    for obj in loaded.objects:
        try:
            changes.report(await _one(session, changes, loaded, obj), "replaced")
        except (Unavailable, DeadlineExceeded):
            raise
        except (ApiError, Reported) as error:
            failures += sentences(error)
    changes.finish()
    if failures:
        raise Reported(failures)
    return 0


async def _one(session: Session, changes: Changes, loaded: Loaded, obj: ApiObject) -> ApiObject:
    recreates = session.options.force and not changes.server_only
    if changes.client_only or recreates:
        # Mistakes must show before the old object is deleted.
        await check_here(session, loaded, obj)
    if changes.client_only:
        return obj
    if recreates:
        await _remove(session, changes, obj)
    elif not obj.metadata.resourceVersion and not kind_of(obj).is_built_in:
        # An update of a custom object has to name a version.
        obj.metadata.resourceVersion = (await session.client.get(*target_of(obj))).metadata.resourceVersion
    write = session.client.create if recreates else session.client.update
    return await judged(
        session, loaded, obj, lambda dry_run: write(obj, dry_run=dry_run), dry_run=changes.server_only
    )


async def _remove(session: Session, changes: Changes, obj: ApiObject) -> None:
    """Deletes the existing object, if there is one, and waits until it is gone."""
    kind = kind_of(obj)
    name = obj.metadata.name
    try:
        old, removed = await session.client.delete(
            kind, scope(kind, obj.metadata.namespace), name, grace_seconds=0
        )
    except NotFound:
        return
    changes.line(f'{qualified(kind)} "{name}" deleted')
    if not removed:
        await gone(session.client, old)


COMMANDS = (
    Command(
        "replace",
        "Replace resources by those of a file or standard input. Fields that it leaves out are removed.",
        "-f FILENAME [options]",
        (
            FILENAME,
            RECURSIVE,
            DRY_RUN,
            OUTPUT,
            MANAGED_FIELDS,
            FIELD_MANAGER,
            VALIDATE,
            Flag("force", "Delete the resource at once, and create it again.", shape="bool"),
        ),
        """
        orchestra get pod web -o yaml | sed 's/app:1/app:2/' | orchestra replace -f -
        # An object with fields that cannot be changed, such as an immutable configmap
        orchestra replace --force -f web.yaml
        """,
        _replace,
    ),
)
