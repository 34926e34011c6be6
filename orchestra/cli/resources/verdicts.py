"""Writes the objects of manifests, and gives the master's verdict its lines in the file.

The command line checks most objects itself. Only the master checks a custom object, and expressions in CEL.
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
from orchestra.cli.resources.files import Loaded
from orchestra.cli.session import Session
from orchestra.objects.codec.problems import UNKNOWN, MapKey, shown
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.manifests import ManifestObject, with_quoting_hint, without_field
from orchestra.objects.syntax.tree import Node, TreePath

T = TypeVar("T")

_TYPES = {
    "array": "a list",
    "boolean": "true or false",
    "integer": "a whole number",
    "number": "a number",
    "object": "an object",
    "string": "a string",
    "integer,string": "a whole number or a string",
}
# Follows from another mistake: the rules in CEL were not run, or the replicas could not be read.
# This module has to recognize violations by their wording, which is Kubernetes' own: the API sends only
# a path, a message and a reason for each.
_CONSEQUENCES = ("some validation rules were not checked", " accessor error: ")


async def judged(
    session: Session,
    loaded: Loaded,
    obj: ApiObject,
    write: Callable[[bool], Awaitable[T]],
    *,
    dry_run: bool,
) -> T:
    """Returns what `write` returns, which sends `obj` and takes whether that is a dry run.

    Raises: Reported for the mistakes of an object that only the master can check; ApiError.
    """
    found = loaded.found[id(obj)]
    try:
        return await write(dry_run)
    except Invalid as error:
        if found.node is None or not error.violations:
            raise
        violations = list(error.violations)
    except (Forbidden, InternalError, TooManyRequests) as error:
        if error.name or " webhook " not in error.message:
            raise
        # A webhook's refusal does not say which object it is about.
        raise type(error)(f"{found.source}:{found.line}: {error.message}") from None
    unknown = [each for each in violations if each.reason == UNKNOWN]
    if unknown and isinstance(obj, ParsedObject) and _drop_unknown(obj, found.node, unknown):
        # The master has stopped at these fields, and the user wants to hear of all mistakes at once.
        if not loaded.is_strict:
            session.warn_all(f"Warning: {line}" for line in mistakes(found, unknown))
            return await judged(session, loaded, obj, write, dry_run=dry_run)
        try:
            await write(True)
        except Invalid as error:
            violations += error.violations
        except ApiError:
            pass  # The fields are reason enough for the refusal.
    raise Reported(mistakes(found, violations))


async def is_only_defined(session: Session, obj: ApiObject) -> bool:
    """Whether only the manifests define the object's kind, so that the master cannot make a dry run."""
    kind = kind_of(obj)
    if not isinstance(kind, DefinedKind):
        return False
    return all(each.served.resource != kind.served.resource for each in await session.custom_kinds())


async def check_here(session: Session, loaded: Loaded, obj: ApiObject) -> None:
    """Checks a custom object against its schema, but not against the rules in CEL, and sends nothing.

    Raises: Reported.
    """
    if not isinstance(obj, ParsedObject):
        return
    from orchestra.cli.resources.local_schemas import schema_for, violations_in

    schema = await schema_for(session, obj.custom_kind)

    async def check(dry_run: bool) -> None:
        if violations := violations_in(schema, obj):
            raise invalid(obj.custom_kind.kind, obj.metadata.name, violations)

    await judged(session, loaded, obj, check, dry_run=True)


def _drop_unknown(obj: ParsedObject, node: Node, unknown: Sequence[Violation]) -> bool:
    """Takes unknown fields out of an object. Returns whether it has had any of them."""
    before = obj.content
    for violation in unknown:
        path = path_in(node, violation.path)
        if path and node.at(path) is not None:
            with suppress(KeyError):
                obj.content = without_field(obj.content, path)
    return obj.content is not before


def mistakes(found: ManifestObject, violations: Sequence[Violation]) -> list[str]:
    """A line for each violation, in the order of the file, as for the mistakes in a built-in object."""
    node = found.node
    assert node is not None
    own = [each for each in violations if not any(text in each.message for text in _CONSEQUENCES)]
    # For a misspelt `nam`, that `name` is missing is not reported too.
    meant = {
        each.path.rpartition(".")[0] + "." + near[1]
        for each in own
        if each.reason == UNKNOWN and (near := re.search(r'did you mean "(.*)"\?', each.message))
    }
    problems = []
    for violation in own or violations:
        if violation.reason != "FieldValueRequired" or meant.isdisjoint(
            (violation.path, f".{violation.path}")
        ):
            path = path_in(node, violation.path)
            problems.append(found.problem(path, _reworded(violation, node.at(path))))
    return [str(each) for each in sorted(dict.fromkeys(problems), key=lambda each: each.line)]


def path_in(node: Node, text: str) -> TreePath:
    """The steps of a path as Kubernetes writes it. Only the object can tell which dots are parts of keys."""
    steps: list[str | int] = []
    here: Node | None = node
    rest = "" if text == "<nil>" else text.removeprefix(".")
    step: str | int
    while rest:
        keys = here.members if here is not None else ()
        if rest.startswith("["):
            fitting = [key for key in keys if rest.startswith(f"[{key}]")]
            word = max(fitting, key=len) if fitting else rest[1:].partition("]")[0]
            is_index = not fitting and word.isascii() and word.isdecimal() and len(word) < 10
            step = int(word) if is_index else MapKey(word)
            rest = rest[len(word) + 2 :]
        else:
            fitting = [key for key in keys if key and rest.startswith(key) and rest[len(key) :][:1] in ".["]
            word = max(fitting, key=len) if fitting else re.split(r"(?<=.)[.\[]", rest, maxsplit=1)[0]
            step = word
            rest = rest[len(word) :]
        steps.append(step)
        here = here and here.at((step,))
        rest = rest.removeprefix(".")
    return tuple(steps)


def _reworded(violation: Violation, node: Node | None) -> str:
    """The message without the repeated path, and with a suggestion where there is one."""
    message = violation.message.replace(f"{violation.path} in body ", "").removeprefix(
        'Invalid value: "object": '
    )
    if node is None:
        return message
    wrong = re.search(r": must be of type ([a-z,]+): ", message)
    if wrong and wrong[1] in _TYPES:
        said = f"expected {_TYPES[wrong[1]]}, got {shown(node.value)}"
        if wrong[1] == "string" and isinstance(node.value, int | float):
            return with_quoting_hint(f"{said}: put it in quotes", node)
        return said
    if isinstance(node.value, str) and (values := message.partition(": supported values: ")[2]):
        with suppress(ValueError):
            if near := nearest(node.value, [str(each) for each in json.loads(f"[{values}]")]):
                return f'{message}; did you mean "{near}"?'
    return message
