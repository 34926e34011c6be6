"""Parses Debian's formats: package indexes (the file Packages), version numbers and .deb files.

An index has one paragraph of `Name: value` fields for each package. In the functions below, `indexes` maps
the URL of each Debian archive to the text of its index.

Sources: Debian's Policy Manual, chapter 5, and deb(5).
"""

import io
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from orchestra.base.errors import OrchestraError

# A .deb file has the format of `ar`, in which each member has a header of this size.
_AR_HEADER_BYTES = 60


class Package(NamedTuple):
    """One version of a package, as an index describes it."""

    name: str
    version: str
    url: str
    size: int
    sha256: str
    is_library: bool
    # The names of the packages that it depends on. For alternatives such as `a | b`, it has only `a`.
    depends: tuple[str, ...]


def field(paragraph: str, name: str) -> str:
    """Returns the first line of a field's value, or "" if the paragraph lacks the field."""
    found = re.search(rf"^{name}: (.*)", paragraph, re.MULTILINE)
    return found[1] if found else ""


def version_order(version: str) -> list[list[tuple[list[int], int]]]:
    """Returns the key by which versions sort as dpkg sorts them."""
    epoch, _, rest = version.partition(":") if ":" in version else ("0", "", version)
    upstream, _, revision = rest.rpartition("-") if "-" in rest else (rest, "", "0")

    def sort_ranks(text: str) -> list[int]:
        # A tilde sorts before the end of the text (0), which sorts before letters, and those before all else.
        ranks = []
        for character in text:
            if character == "~":
                ranks.append(-1)
            else:
                ranks.append(ord(character) if character.isalpha() else ord(character) + 256)
        return [*ranks, 0]

    # Each part alternates between non-digits and digits, and the digits are compared as a number.
    return [
        [(sort_ranks(text), int(digits or 0)) for text, digits in re.findall(r"(\D*)(\d*)", part)]
        for part in (epoch, upstream, revision)
    ]


def newest_package(name: str, indexes: Mapping[str, bytes]) -> Package | None:
    """Returns the newest version of a package in any of the indexes, or None if none lists it."""
    # An index can be 50 MB long, so only this package's paragraphs are parsed.
    pattern = re.compile(b"Package: " + re.escape(name.encode()) + rb"\n(?:.+\n)*")
    found = [
        _package(name, each[0].decode(errors="replace"), url)
        for url, text in indexes.items()
        for each in pattern.finditer(text)
        # The match has to begin a line.
        if text[max(each.start() - 1, 0) : each.start()] in (b"", b"\n")
    ]
    return max(found, key=lambda each: version_order(each.version), default=None)


def _package(name: str, paragraph: str, archive: str) -> Package:
    return Package(
        name,
        field(paragraph, "Version"),
        f"{archive}/{field(paragraph, 'Filename')}",
        int(field(paragraph, "Size")),
        field(paragraph, "SHA256"),
        field(paragraph, "Section") == "libs",
        tuple(re.findall(r"(?:^|, )([\w.+-]+)", field(paragraph, "Depends"))),
    )


def with_libraries(names: Sequence[str], indexes: Mapping[str, bytes]) -> list[Package]:
    """Returns the named packages, and then all libraries that they depend on, directly or indirectly.

    Raises: OrchestraError if a named package does not exist.
    """
    found = []
    seen = list(names)
    # The list grows during the loop, which makes this a breadth-first search.
    for name in seen:
        package = newest_package(name, indexes)
        if package is None and name in names:
            raise OrchestraError(f"the archive has no package {name}")
        if package is not None and (package.is_library or name in names):
            found.append(package)
            seen += [each for each in dict.fromkeys(package.depends) if each not in seen]
    return found


def files_of(deb: bytes, is_wanted: Callable[[str], object]) -> Iterator[tuple[str, bytes]]:
    """Yields the path and content of each file in a .deb package whose path `is_wanted` accepts.

    If `is_wanted` accepts both a symbolic link and its target in the same folder, the file takes the link's
    name: `libz.so.1.3` is yielded only as `libz.so.1`, the name by which programs load it. So the caller need
    not create any links. Other links are left out.

    Raises: ValueError, tarfile.TarError.
    """
    offset = len(b"!<arch>\n")
    while not deb.startswith(b"data.tar", offset):
        # These bytes of a member's header hold its size in decimal. Members are padded to an even size.
        size = int(deb[offset + 48 : offset + 58])
        offset += _AR_HEADER_BYTES + size + size % 2
    contents = {}
    links = {}
    with tarfile.open(fileobj=io.BytesIO(deb[offset + _AR_HEADER_BYTES :]), mode="r|*") as tar:
        for entry in tar:
            path = entry.name.removeprefix("./")
            if not is_wanted(path):
                continue
            if entry.issym():
                links[path] = f"{path.rpartition('/')[0]}/{entry.linkname}"
            elif entry.isreg():
                file = tar.extractfile(entry)
                if file:
                    contents[path] = file.read()
    yield from ((path, contents[target]) for path, target in links.items() if target in contents)
    yield from ((path, content) for path, content in contents.items() if path not in links.values())
