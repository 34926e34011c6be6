"""The annotation that gives a Service further DNS names in its namespace. See docs/reference/dns.md.

An alias may have underscores, dots and upper case, which a Service's name may not. Compose projects need that
for names such as `my_db`.
"""

import re
from collections.abc import Iterable
from typing import Final

from orchestra.pb import core

# On a Service: its aliases, separated by commas.
DNS_ALIASES: Final = "orchestra.dev/dns-aliases"
# On the headless Service of a Compose service: the names for Compose pods. See
# `features/compose/networks/names.py`.
COMPOSE_NAMES: Final = "orchestra.dev/compose-names"
ALIASES_MAX: Final = 64
# This leaves room for `.NAMESPACE.svc.cluster.local` within the 253 characters of a DNS name.
_LENGTH_MAX: Final = 160
_ALIAS: Final = re.compile(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*")


def alias_problem(alias: str) -> str | None:
    """Returns why a text cannot be an alias, or None if it can."""
    if len(alias) > _LENGTH_MAX:
        return f"an alias may have at most {_LENGTH_MAX} characters"
    if not _ALIAS.fullmatch(alias):
        return "an alias must consist of letters, digits, '-' and '_', with a dot after at most 63 of them"
    return None


def format_aliases(aliases: Iterable[str]) -> str:
    """Returns the annotation's value for these aliases."""
    return ",".join(dict.fromkeys(aliases))


def split_aliases(text: str) -> list[str]:
    """Returns the entries of the annotation's value, without checking them."""
    return [alias.strip() for alias in text.split(",") if alias.strip()]


def aliases_of(service: core.Service) -> list[str]:
    """Returns a Service's aliases in lower case, since DNS ignores case.

    Invalid ones are left out. Earlier releases stored the annotation without validating it.
    """
    aliases = split_aliases(service.metadata.annotations.get(DNS_ALIASES, ""))[:ALIASES_MAX]
    return list(dict.fromkeys(alias.lower() for alias in aliases if alias_problem(alias) is None))
