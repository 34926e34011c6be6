"""Formats sentences and suggested commands for the explanations of why a workload or a site is down.

The dashboard and the command `orchestra why` show these explanations. A site is a host name of an Ingress
or of a Gateway route.
"""

import shlex

from orchestra.control.insight.refs import ObjectName


def command(verb: str, about: ObjectName, *words: str) -> str:
    """Returns `orchestra VERB KIND/NAME WORDS... -n NAMESPACE` for the object `about`, quoted for a shell."""
    namespace = ["-n", about.namespace] if about.namespace else []
    return shlex.join(["orchestra", *verb.split(), f"{about.kind.lower()}/{about.name}", *words, *namespace])


def sentence(text: str) -> str:
    """Turns a status or event message into a sentence: on one line, capitalized, and with a full stop."""
    text = " ".join(text.split())
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}." if text else ""
