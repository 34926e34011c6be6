"""--overrides: a patch for the object that `run` or `expose` makes of its flags."""

from orchestra.base.errors import ApiError, UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session
from orchestra.objects.kinds import ObjectT, kind_of

OVERRIDES = (
    Flag("overrides", "A patch for the generated object, in JSON or YAML."),
    Flag(
        "override-type",
        "How --overrides applies: merge replaces lists, strategic merges them, json is a list of operations.",
        default="merge",
        choices=("json", "merge", "strategic"),
    ),
)


def overridden(session: Session, made: ObjectT) -> ObjectT:
    """The object with the patch applied. Raises: UsageError."""
    text = session.options.overrides
    how = session.options.override_type
    if not text:
        return made
    from orchestra.cli.verbs.patch import parse_patch
    from orchestra.store.objects.verbs.patching import patched

    try:
        changed: ObjectT = patched(
            kind_of(made), made, how, parse_patch(text.encode(errors="surrogateescape"), how)
        )
        return changed
    except (ApiError, UsageError) as error:
        raise UsageError(f"--overrides: {error}") from None
