"""Parses the bytes of a manifest, a patch or a similar file into documents, whether it is YAML or JSON.

Time and memory are bounded for any input. Its size is checked before parsing. During parsing, a `Budget`
limits the number of values in each document, and the data that YAML aliases expand to, as in a "billion
laughs" attack.
"""

from collections.abc import Iterator
from typing import Any

from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.json_reader import looks_like_json, read_json
from orchestra.objects.syntax.tree import Budget, Document, TreeProblem, Unreadable
from orchestra.objects.syntax.yaml_reader import read_yaml

BYTES_MAX = 16 * 1024 * 1024


def read_documents(data: bytes, budget: Budget) -> Iterator[Document]:
    """Yields the documents in `data` one at a time, each with its syntax problems.

    It stops early if aliases expand to too much data. Raises: Unreadable if nothing can be read.
    """
    if len(data) > BYTES_MAX:
        raise Unreadable(
            1,  # The line number.
            f"the text is longer than the {BYTES_MAX} bytes ({BYTES_MAX // 2**20} MiB) "
            "that a manifest may be: split it into several files",
        )
    text = decode_text(data)
    if not looks_like_json(text):
        yield from read_yaml(text, budget)
        return
    try:
        yield from read_json(text, budget)
    except Unreadable as not_json:
        has_exceeded_limit = budget.is_used_up or budget.values < 0
        if has_exceeded_limit:
            raise
        # The text may be YAML in flow style, such as {a: b}. If not, report the JSON error.
        documents = list(read_yaml(text, Budget()))
        if any(document.root is None for document in documents):
            raise not_json from None
        yield from documents


def read_value(data: bytes, duplicates: list[TreeProblem] | None = None) -> Any:
    """Parses a single document, such as a patch. Returns its value, or None if the text has no document.

    If the list `duplicates` is given, duplicate keys are appended to it instead of being errors.
    Raises: Unreadable with the first problem.
    """
    documents = list(read_documents(data, Budget()))
    for document in documents:
        for problem in document.problems:
            if duplicates is None or not problem.is_duplicate:
                raise Unreadable(problem.line, problem.message)
            duplicates.append(problem)
    roots = [document.root for document in documents if document.root is not None]
    if len(roots) > 1:
        raise Unreadable(roots[1].line, "a second document begins here: only one is allowed")
    return roots[0].plain() if roots else None
