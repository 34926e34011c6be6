"""Types that declare how Orchestra treats each annotation and global setting of another ingress controller.

Each module in `nginx` has the tables ANNOTATIONS and SETTINGS, which map names to a `Declaration`.
`parsing.py` reports the unsupported ones to the user, and docs/reference/ingress-annotations.md is generated
from the same tables.
"""

import re
from enum import Enum
from typing import NamedTuple


class Support(Enum):
    """The status of an annotation or a setting. The value is the word that the manual shows."""

    SUPPORTED = "supported"
    # It tunes something that the proxy does not have or need. No request behaves worse, so nothing warns.
    NO_EFFECT = "no effect"
    # It is not implemented. The Ingress is served without it, and gets a warning.
    IGNORED = "ignored"
    # It is not implemented, and serving the Ingress without it would be unsafe.
    REFUSED = "refused"


class Declaration(NamedTuple):
    """The status of an annotation or a setting, with a note for users.

    The note consists of whole sentences in Markdown. For a supported name, it has any differences from the
    original controller, and may be empty. Otherwise it gives the reason and an alternative.
    """

    support: Support
    note: str

    @property
    def plain_note(self) -> str:
        """The note for a message: without Markdown's links, and without the full stop."""
        return re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", self.note).removesuffix(".")


def supported(note: str = "") -> Declaration:
    """Declares a name that its module implements."""
    return Declaration(Support.SUPPORTED, note)


def no_effect(note: str) -> Declaration:
    """Declares a name that is accepted silently, because the proxy does not need it."""
    return Declaration(Support.NO_EFFECT, note)


def ignored(note: str) -> Declaration:
    """Declares a name that only causes a warning."""
    return Declaration(Support.IGNORED, note)


def refused(note: str) -> Declaration:
    """Declares a name with which an Ingress is not served, unless its value turns the feature off."""
    return Declaration(Support.REFUSED, note)
