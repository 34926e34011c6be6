"""Reads YAML or JSON documents from bytes.

Time and memory are bounded for any input: the size is checked before parsing, and aliases are counted before
they are expanded.
"""

from collections.abc import Iterator
from typing import Any

from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.json_reader import looks_like_json, read_json
from orchestra.objects.syntax.tree import Budget, Document, TreeProblem, Unreadable
from orchestra.objects.syntax.yaml_reader import read_yaml

BYTES_MAX = 16 * 1024 * 1024


def read_documents(data: bytes, budget: Budget) -> Iterator[Document]:
    """Yields the documents of a text, each with its problems, one at a time.

    Stops early when the budget is used up. Raises: Unreadable when nothing can be read.
    """
    if len(data) > BYTES_MAX:
        raise Unreadable(
            1,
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
        if budget.is_used_up or budget.values < 0:
            raise
        # Perhaps YAML in flow style, {a: b}.
        documents = list(read_yaml(text, Budget()))
        if any(document.root is None for document in documents):
            raise not_json from None
        yield from documents


def read_value(data: bytes, repeated: list[TreeProblem] | None = None) -> Any:
    """The value of a text with one document, such as a patch; None if it is empty.

    With `repeated`, a repeated key is no problem, and is added there.
    Raises: Unreadable with the first problem.
    """
    documents = list(read_documents(data, Budget()))
    for document in documents:
        for problem in document.problems:
            if repeated is None or not problem.is_duplicate:
                raise Unreadable(problem.line, problem.message)
            repeated.append(problem)
    roots = [document.root for document in documents if document.root is not None]
    if len(roots) > 1:
        raise Unreadable(roots[1].line, "a second document begins here: only one is allowed")
    return roots[0].value if roots else None
