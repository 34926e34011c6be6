"""The facts that the Ingresses of one namespace share about a host name for which they have rules.

In ingress-nginx, all Ingresses for a host form one `server` block, so some settings of one Ingress affect the
others. Orchestra does the same, but only within a namespace. The translation of an Ingress returns the facts
that it contributes, and the host's other Ingresses are then translated again.
"""

from collections import Counter
from collections.abc import Iterable, Set
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestra.control.controllers.framework.contract import Key
from orchestra.pb import networking

# Stands in place of a host name in the facts about an Ingress's `defaultBackend`.
DEFAULT_BACKEND_HOST: Final = "*"


class FactKind(Enum):
    # There is a usable certificate for `value`, which is the host or an alias of it. So HTTP is redirected.
    SECURED = auto()
    # The host's paths are regular expressions.
    PATTERNS = auto()
    # `value` is an alias of the host.
    ALIAS = auto()
    # `value` is the name of a canary Ingress for the host.
    CANARY = auto()
    # A main Ingress has joined or rejected one path of a canary. See `canaries.py` for the value.
    CANARY_ANSWER = auto()


class HostFact(NamedTuple):
    """One fact about a host of an Ingress's rules. The host "" stands for the rules without a host."""

    host: str
    kind: FactKind
    value: str = ""


def fact_hosts(ingress: networking.Ingress) -> list[str]:
    """Returns the hosts whose facts concern an Ingress."""
    hosts = dict.fromkeys(rule.host for rule in ingress.spec.rules)
    return [*hosts, DEFAULT_BACKEND_HOST] if ingress.spec.HasField("defaultBackend") else list(hosts)


class HostFactIndex:
    """The facts of all Ingresses."""

    def __init__(self) -> None:
        self._by_ingress: dict[Key, Set[HostFact]] = {}
        # By namespace and host: how many Ingresses contribute each fact.
        self._counts: dict[tuple[str, str], Counter[HostFact]] = {}

    def of_ingress(self, key: Key) -> Set[HostFact]:
        """Returns the facts that an Ingress contributes."""
        return self._by_ingress.get(key, frozenset())

    def of_others(self, key: Key, hosts: Iterable[str]) -> set[HostFact]:
        """Returns the facts that the other Ingresses of an Ingress's namespace contribute to these hosts."""
        own = self.of_ingress(key)
        return {
            fact
            for host in hosts
            for fact, count in self._counts.get((key[0], host), {}).items()
            if count > (1 if fact in own else 0)
        }

    def replace(self, key: Key, facts: Set[HostFact]) -> set[str]:
        """Replaces the facts of an Ingress. Returns the hosts whose other Ingresses may be affected."""
        before = self._by_ingress.pop(key, frozenset())
        if facts:
            self._by_ingress[key] = facts
        affected = set()
        for fact in before ^ facts:
            counts = self._counts.setdefault((key[0], fact.host), Counter())
            counts[fact] += 1 if fact in facts else -1
            # The fact has got its first contributor, or has lost its last one. An Ingress that contributes a
            # fact applies it anyway, so other changes of the count affect nobody.
            if counts[fact] == (1 if fact in facts else 0):
                affected.add(fact.host)
            if not counts[fact]:
                del counts[fact]
            if not counts:
                del self._counts[key[0], fact.host]
        return affected
