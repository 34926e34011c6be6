"""Reports the server's validation errors with the file and line of the manifest that caused them.

The command line validates most objects while it loads them, but only the server validates custom objects and
CEL expressions. So the verbs send each object through `write_manifest`, which maps the field paths in an
Invalid error back to the manifest.
"""

import json
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TypeVar

from orchestra.base.errors import (
    ApiError,
    Forbidden,
    InternalError,
    Invalid,
    Reported,
    TooManyRequests,
    Violation,
    invalid,
)
from orchestra.cli.resources.custom import DefinedKind
from orchestra.cli.resources.files import LoadedManifests
from orchestra.cli.session import Session
from orchestra.objects.codec.problems import UNKNOWN, MapKey, describe_value
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.manifests import ManifestObject, with_quoting_hint, without_field
from orchestra.objects.syntax.tree import TreeNode, TreePath

T = TypeVar("T")

# The start of a message that shows no value, such as that of a failed rule on an object.
_WITHOUT_VALUE = re.compile(r'^Invalid value: (?:"object": |(?!true|false|null)(?=[A-Za-z]))')
# How each OpenAPI type is named in messages.
_TYPES = {
    "array": "a list",
    "boolean": "true or false",
    "integer": "a whole number",
    "number": "a number",
    "object": "an object",
    "string": "a string",
    "integer,string": "a whole number or a string",
}
# A violation whose message contains one of these texts is only a side effect of another violation, so it is
# hidden if there are others. The texts are Kubernetes' wording. Nothing else identifies such a violation.
_CONSEQUENCES = (
    # The CEL rules were skipped because the object breaks its schema.
    "some validation rules were not checked",
    # A field that the scale subresource reads has the wrong type.
    " accessor error: ",
)


async def write_manifest(
    session: Session,
    loaded: LoadedManifests,
    obj: ApiObject,
    write: Callable[[bool], Awaitable[T]],
    *,
    dry_run: bool,
) -> T:
    """Calls `write(dry_run)`, which sends `obj`, and returns its result.

    Unless --validate is strict, the unknown fields of a custom object cause only a warning: they are removed
    from `obj`, which is then sent again.

    Raises: Reported for validation errors, with their lines in the manifest; ApiError.
    """
    # The manifest's syntax tree (`node`) is kept only for custom objects and objects with CEL expressions.
    manifest = loaded.manifests[id(obj)]
    try:
        return await write(dry_run)
    except Invalid as error:
        if manifest.node is None or not error.violations:
            raise
        violations = list(error.violations)
    except (Forbidden, InternalError, TooManyRequests) as error:
        # An admission webhook's rejection may not say which object it is about (`error.name` is empty). The
        # manifest's file and line are then put before the message.
        if error.name or " webhook " not in error.message:
            raise
        raise type(error)(f"{manifest.source}:{manifest.line}: {error.message}") from None
    unknown = [each for each in violations if each.reason == UNKNOWN]
    if unknown and isinstance(obj, ParsedObject) and _drop_unknown(obj, manifest.node, unknown):
        # The server has stopped validating at the unknown fields, so the object is sent again without them.
        if not loaded.is_strict:
            session.warn_all(f"Warning: {line}" for line in violation_lines(manifest, unknown))
            return await write_manifest(session, loaded, obj, write, dry_run=dry_run)
        try:
            # With strict validation the object is rejected. This dry run only collects its remaining errors.
            await write(True)
        except Invalid as error:
            violations += error.violations
        except ApiError:
            pass  # The unknown fields are reason enough to reject the object.
    raise Reported(violation_lines(manifest, violations))


async def is_kind_pending(session: Session, obj: ApiObject) -> bool:
    """Whether the object's kind is defined in the manifests but not yet on the server.

    The server cannot make a dry run for such an object.
    """
    kind = kind_of(obj)
    if not isinstance(kind, DefinedKind):
        return False
    return all(each.served.resource != kind.served.resource for each in await session.custom_kinds())


async def validate_locally(session: Session, loaded: LoadedManifests, obj: ApiObject) -> None:
    """Validates a custom object against its schema, but not its CEL rules, without sending the object.

    Raises: Reported.
    """
    if not isinstance(obj, ParsedObject):
        return
    from orchestra.cli.resources.local_schemas import schema_for, violations_in

    schema = await schema_for(session, obj.custom_kind)

    async def check(dry_run: bool) -> None:
        if violations := violations_in(schema, obj):
            raise invalid(obj.custom_kind.kind, obj.metadata.name, violations)

    await write_manifest(session, loaded, obj, check, dry_run=True)


def _drop_unknown(obj: ParsedObject, node: TreeNode, unknown: Sequence[Violation]) -> bool:
    """Removes unknown fields from an object. Returns whether it has removed any."""
    before = obj.content
    for violation in unknown:
        path = parse_field_path(node, violation.path)
        if path and node.at(path) is not None:
            with suppress(KeyError):
                obj.content = without_field(obj.content, path)
    return obj.content is not before


def violation_lines(manifest: ManifestObject, violations: Sequence[Violation]) -> list[str]:
    """Returns a line with the file position for each violation, in the order of the file."""
    node = manifest.node
    assert node is not None
    root_causes = [each for each in violations if not any(text in each.message for text in _CONSEQUENCES)]
    # The paths that the user probably meant by misspelled fields. If `spec.nam` is reported as unknown, with
    # the suggestion "name", then `spec.name` is not also reported as missing. In this set, the path of a
    # top-level field has a leading dot, as in `.spec`.
    intended_paths = set()
    for each in root_causes:
        if each.reason == UNKNOWN:
            near = re.search(r'did you mean "(.*)"\?', each.message)
            if near:
                intended_paths.add(each.path.rpartition(".")[0] + "." + near[1])
    problems = []
    for violation in root_causes or violations:
        if violation.reason != "FieldValueRequired" or intended_paths.isdisjoint(
            (violation.path, f".{violation.path}")
        ):
            path = parse_field_path(node, violation.path)
            problems.append(manifest.problem(path, _reworded(violation, node.at(path))))
    return [str(each) for each in sorted(dict.fromkeys(problems), key=lambda each: each.line)]


def parse_field_path(node: TreeNode, text: str) -> TreePath:
    """Splits a Kubernetes field path such as `spec.a[0].b` into keys and indexes.

    A key may itself contain dots or brackets, so the longest key that the manifest's `node` has is preferred.
    """
    steps: list[str | int] = []
    current: TreeNode | None = node
    # Kubernetes reports "<nil>" as the path of an error that it does not attribute to a field.
    rest = "" if text == "<nil>" else text.removeprefix(".")
    step: str | int
    while rest:
        keys = current.members if current is not None else ()
        if rest.startswith("["):
            matching_keys = [key for key in keys if rest.startswith(f"[{key}]")]
            word = max(matching_keys, key=len) if matching_keys else rest[1:].partition("]")[0]
            # A number of ten digits or more is too large for an index.
            is_index = not matching_keys and word.isascii() and word.isdecimal() and len(word) < 10
            step = int(word) if is_index else MapKey(word)
            rest = rest[len(word) + 2 :]
        else:
            matching_keys = [
                key for key in keys if key and rest.startswith(key) and rest[len(key) :][:1] in ".["
            ]
            word = (
                max(matching_keys, key=len)
                if matching_keys
                else re.split(r"(?<=.)[.\[]", rest, maxsplit=1)[0]
            )
            step = word
            rest = rest[len(word) :]
        steps.append(step)
        current = current and current.at((step,))
        rest = rest.removeprefix(".")
    return tuple(steps)


def _reworded(violation: Violation, node: TreeNode | None) -> str:
    """Returns a violation's message without the repeated path, and with a suggestion if there is one."""
    message = _WITHOUT_VALUE.sub("", violation.message.replace(f"{violation.path} in body ", ""))
    if node is None:
        return message
    type_error = re.search(r": must be of type ([a-z,]+): ", message)
    if type_error and type_error[1] in _TYPES:
        explanation = f"expected {_TYPES[type_error[1]]}, got {describe_value(node.plain())}"
        if type_error[1] == "string" and isinstance(node.value, int | float):
            return with_quoting_hint(f"{explanation}: put it in quotes", node)
        return explanation
    values = message.partition(": supported values: ")[2]
    if isinstance(node.value, str) and values:
        with suppress(ValueError):
            if near := nearest(node.value, [str(each) for each in json.loads(f"[{values}]")]):
                return f'{message}; did you mean "{near}"?'
    return message
