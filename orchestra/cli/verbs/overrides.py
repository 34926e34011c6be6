"""Implements --overrides for `orchestra run` and `orchestra expose`, as in kubectl.

The flag holds a patch, which is applied locally to the object that the command has built from its other
flags.
"""

from orchestra.base.errors import ApiError, UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session
from orchestra.objects.kinds import ObjectT, kind_of

OVERRIDE_FLAGS = (
    Flag("overrides", "A patch for the generated object, in JSON or YAML."),
    Flag(
        "override-type",
        "How --overrides applies: merge replaces lists, strategic merges them, json is a list of operations.",
        default="merge",
        choices=("json", "merge", "strategic"),
    ),
)


def apply_overrides(session: Session, obj: ObjectT) -> ObjectT:
    """Returns the object with the patch of --overrides applied, if there is one. Raises: UsageError."""
    text = session.options.overrides
    patch_type = session.options.override_type
    if not text:
        return obj
    from orchestra.apiserver.verbs.patching import patched
    from orchestra.cli.verbs.patch import parse_patch

    try:
        patch = parse_patch(text.encode(errors="surrogateescape"), patch_type)
        changed: ObjectT = patched(kind_of(obj), obj, patch_type, patch)
        return changed
    except (ApiError, UsageError) as error:
        raise UsageError(f"--overrides: {error}") from None
