"""Keeps the words into which a variable was substituted out of a pod's spec, which viewers may read."""

from collections.abc import Sequence

from orchestra.features.compose.conversion.container.abilities import require_current_nodes
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.files import add_secret
from orchestra.features.compose.conversion.groups import Group
from orchestra.features.compose.project import KeyPath
from orchestra.objects.pods.isolation import ARGUMENT_PREFIX
from orchestra.pb import core


def literal(text: str) -> str:
    """Escapes a word or a variable's value, in which Kubernetes would expand `$(NAME)` and `$$`."""
    return text.replace("$", "$$") if "$(" in text or "$$" in text else text


def hide(hidden: dict[str, bytes], text: str) -> str:
    """Adds a text to a container's hidden variables, and returns the variable's name."""
    name = f"{ARGUMENT_PREFIX}{len(hidden) + 1}"
    hidden[name] = text.encode(errors="surrogateescape")
    return name


def container_words(
    context: Context, hidden: dict[str, bytes], words: Sequence[str], path: KeyPath
) -> list[str]:
    """Returns a container's `command` or `args`."""
    secret = _substituted_positions(context, words, path)
    return [f"$({hide(hidden, word)})" if at in secret else literal(word) for at, word in enumerate(words)]


def handler_words(
    context: Context, hidden: dict[str, bytes], words: Sequence[str], path: KeyPath
) -> list[str]:
    """Returns the command of a hook or a health check, which only Orchestra's nodes expand."""
    secret = _substituted_positions(context, words, path)
    if path[-1] == "test":
        # CMD, CMD-SHELL or NONE.
        secret.discard(0)
    if secret:
        require_current_nodes(context, path)
    return [f"$({hide(hidden, word)})" if at in secret else word for at, word in enumerate(words)]


def _substituted_positions(context: Context, words: Sequence[str], path: KeyPath) -> set[int]:
    project = context.project
    positions = {at for at in range(len(words)) if project.is_substituted(*path, at)}
    # Of a command that is written as one string, the words before the first variable are still known.
    for at, (word, written) in enumerate(zip(words, project.locate(*path).template.split(), strict=False)):
        if word != written:
            break
        positions.discard(at)
    return positions


def add_hidden(
    context: Context, group: Group, container: core.Container, hidden: dict[str, bytes], path: KeyPath
) -> None:
    """Gives a container its hidden variables, from a Secret."""
    if hidden:
        secret = add_secret(context, f"{container.name}-arguments", hidden, path, group.label)
        container.envFrom.add().secretRef.localObjectReference.name = secret
