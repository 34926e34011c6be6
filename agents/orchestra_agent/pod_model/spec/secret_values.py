"""Removes the values of Secrets from the messages about a container, for its status, Events and the log.

Users who may read pods and Events, as with the role `view`, may not read Secrets. A value is replaced by
`$(NAME)`, with the name of the variable through which the container gets it.
"""

import contextlib
import json
import re
from collections.abc import Iterable, Iterator
from typing import Final

from orchestra.objects.pods.references import SECRET
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import ConfigLookup, NotKnownYet
from orchestra_agent.pod_model.spec.environment import port_variable_names, unknown_references

# Other variables than those of `_quoted_variables` appear only in the output of a probe. A shorter value of
# such a variable is left there, because "1" or "true" would mostly match by chance.
_OTHER_LENGTH_MIN: Final = 8


def secret_variables(container: core.Container, configs: ConfigLookup) -> list[tuple[str, str]]:
    """Returns the name and the value of each variable that comes from a Secret that the node has."""

    def data_of(name: str) -> dict[str, str]:
        # Without its Secret, the container has not got the variables either.
        with contextlib.suppress(NotKnownYet):
            secret = configs(SECRET, name)
            if isinstance(secret, core.Secret):
                return {key: value.decode(errors="surrogateescape") for key, value in secret.data.items()}
        return {}

    variables = []
    for source in container.envFrom:
        if source.HasField("secretRef"):
            data = data_of(source.secretRef.localObjectReference.name)
            variables += [(source.prefix + key, data[key]) for key in sorted(data)]
    for entry in container.env:
        if entry.valueFrom.HasField("secretKeyRef"):
            reference = entry.valueFrom.secretKeyRef
            variables.append(
                (entry.name, data_of(reference.localObjectReference.name).get(reference.key, ""))
            )
    return variables


def redact(text: str, container: core.Container, variables: Iterable[tuple[str, str]]) -> str:
    """Returns a message without the values of `secret_variables`. Redacting it again changes nothing."""
    quoted = _quoted_variables(container)
    manifest = container.SerializeToString().decode(errors="surrogateescape")
    replacements = {}
    for name, value in variables:
        if name in quoted:
            # A path loses repeated slashes, and an error may name only one of its components.
            parts = [value, *(each for each in value.split("/") if each.strip("."))]
        elif len(value.strip()) >= _OTHER_LENGTH_MIN and value not in manifest:
            parts = [value]
        else:
            continue
        placeholder = f"$({name})"
        for spelling in (placeholder, *(each for part in parts for each in _spellings(part))):
            if spelling and spelling in text:
                replacements[spelling] = placeholder
    if not replacements:
        return text
    pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(pattern, lambda match: replacements[match[0]], text)


def _spellings(value: str) -> Iterator[str]:
    """Yields a value as messages may quote it. Many values end with a line break, which may get lost."""
    for each in (value, value.strip()):
        yield each
        yield repr(each)[1:-1]
        yield json.dumps(each)[1:-1]
        yield each.encode(errors="surrogateescape").decode(errors="replace")


def _quoted_variables(container: core.Container) -> set[str]:
    """Returns the variables that the agent's own messages may quote: in the program, a subPath or a port."""
    texts = [
        *(container.command or container.args)[:1],
        *(each.subPathExpr for each in container.volumeMounts),
    ]
    names = {name for text in texts for name in unknown_references(text, {})}
    for index, port in enumerate(container.ports):
        names.update(port_variable_names(index, port.name))
    # A variable can refer only to earlier ones.
    for entry in reversed(container.env):
        if entry.name in names:
            names.update(unknown_references(entry.value, {}))
    return names
