"""Formats the sentences and the suggested commands of the Insight service's diagnoses. Pure."""

import shlex

from orchestra.control.insight.refs import Name


def command(verb: str, about: Name, *words: str) -> str:
    """Returns a command line about an object, with its namespace."""
    namespace = ["-n", about.namespace] * bool(about.namespace)
    return shlex.join(["orchestra", *verb.split(), f"{about.kind.lower()}/{about.name}", *words, *namespace])


def sentence(text: str) -> str:
    """Returns a message of a machine as a sentence."""
    text = " ".join(text.split())
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}." if text else ""
