"""Decides whether one node serves one port or host name to strangers."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestra.objects.exposure import scopes
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION, UNRECORDED, ScopeRecord

# The annotation with the owner's choice, which is PUBLIC or PRIVATE.
EXPOSURE: Final = "orchestra.dev/exposure"
PUBLIC: Final = "public"
PRIVATE: Final = "private"


class Default(Enum):
    """Where a kind of port or name serves strangers, unless its owner has chosen."""

    # On every node: only the owner can have given it a public address.
    ALWAYS = auto()
    # On the nodes that its scope includes.
    IN_SCOPE = auto()
    # Only on a lone VM, which has no other clients.
    LONE = auto()
    NEVER = auto()


class Verdict(Enum):
    PRIVATE = auto()
    PUBLIC = auto()
    # It is public only because it was before the cluster's upgrade.
    INHERITED = auto()


class Exposure(NamedTuple):
    """What an object says about one of its keys."""

    # The value of the annotation EXPOSURE. Any text but "" and PUBLIC makes it private.
    choice: str = ""
    scope: str = UNRECORDED


class ObjectExposure:
    """The parsed annotations of an object.

    `gateway_choice` is the choice of a route's Gateway. The route can make itself private, but not public.
    """

    def __init__(self, annotations: Mapping[str, str], gateway_choice: str = "") -> None:
        self._choice = PRIVATE if gateway_choice == PRIVATE else annotations.get(EXPOSURE) or gateway_choice
        self._record = ScopeRecord.parse(annotations.get(SCOPE_ANNOTATION, ""))

    def of(self, key: str = "") -> Exposure:
        """Returns the exposure of one key. An object that has only one needs no argument."""
        return Exposure(self._choice, self._record.scope_of(key))


def decide(exposure: Exposure, default: Default, node: NodePlace, policy: Policy | None) -> Verdict:
    if exposure.choice:
        return Verdict.PUBLIC if exposure.choice == PUBLIC else Verdict.PRIVATE
    if policy is None:
        return Verdict.INHERITED
    is_recorded = exposure.scope != UNRECORDED
    scope = exposure.scope if is_recorded else policy.default_scope
    if (
        default is Default.ALWAYS
        or (default is Default.IN_SCOPE and scopes.includes(scope, node))
        or (default is Default.LONE and scope == scopes.LONE and node.is_alone)
    ):
        return Verdict.PUBLIC
    return Verdict.INHERITED if not is_recorded and policy.is_inherited_at(node) else Verdict.PRIVATE
