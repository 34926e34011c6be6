"""The parts of SubjectAccessReviews and SelfSubjectRulesReviews that the gRPC and REST APIs share."""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.pb import rbac
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import User

_GROUPS_MAX: Final = 256


def reviewed_user(name: str, groups: Sequence[str]) -> User:
    """Returns the user that a review asks about. No implicit groups are added. Raises: BadRequest."""
    if not (name or groups) or len(groups) > _GROUPS_MAX:
        raise BadRequest(f"a review names a user or a group, and at most {_GROUPS_MAX} groups")
    return User(name, tuple(groups))


async def caller_rules(gate: Gate, namespace: str) -> list[rbac.PolicyRule]:
    """Returns the current RBAC rules of the caller in a namespace. Raises: ApiError."""
    # Start the caches of roles and bindings, and wait until they have every write so far.
    gate.authorizer.cache_roles()
    await gate.authorizer.catch_up()
    return list(gate.authorizer.rules_of(CALLER.get().user, namespace))
