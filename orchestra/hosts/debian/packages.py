"""Reads Debian's formats: lists of packages, versions, and the files of a package.

Sources: Debian's Policy Manual, chapter 5, and deb(5).
"""

import io
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from orchestra.base.errors import OrchestraError


class Package(NamedTuple):
    """One version of a package, as a list describes it."""

    name: str
    version: str
    url: str
    size: int
    sha256: str
    is_library: bool
    # The names of the packages that it depends on. Of alternatives, only the first one counts.
    needs: tuple[str, ...]


def field(paragraph: str, name: str) -> str:
    """Returns the first line of a field's value, or "" if the paragraph lacks the field."""
    found = re.search(rf"^{name}: (.*)", paragraph, re.MULTILINE)
    return found[1] if found else ""


def version_order(version: str) -> list[list[tuple[list[int], int]]]:
    """Returns the key by which versions sort as dpkg sorts them."""
    epoch, _, rest = version.partition(":") if ":" in version else ("0", "", version)
    upstream, _, revision = rest.rpartition("-") if "-" in rest else (rest, "", "0")

    def weights(text: str) -> list[int]:
        # A tilde sorts before the end, the end before letters, and letters before all else.
        return [*(-1 if each == "~" else ord(each) + 256 * (not each.isalpha()) for each in text), 0]

    return [
        [(weights(text), int(digits or 0)) for text, digits in re.findall(r"(\D*)(\d*)", part)]
        for part in (epoch, upstream, revision)
    ]


def newest(name: str, lists: Mapping[str, bytes]) -> Package | None:
    """Returns the newest version of a package. `lists` has the text of each list, by its archive's URL."""
    # The text is 50 MB long, so only the wanted paragraphs are parsed.
    pattern = re.compile(b"Package: " + re.escape(name.encode()) + rb"\n(?:.+\n)*")
    found = [
        _package(name, each[0].decode(errors="replace"), url)
        for url, text in lists.items()
        for each in pattern.finditer(text)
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


def with_libraries(names: Sequence[str], lists: Mapping[str, bytes]) -> list[Package]:
    """Returns the named packages, and then the libraries that they need. Raises: OrchestraError."""
    found = []
    seen = list(names)
    for name in seen:
        package = newest(name, lists)
        if package is None and name in names:
            raise OrchestraError(f"the archive has no package {name}")
        if package is not None and (package.is_library or name in names):
            found.append(package)
            seen += [each for each in dict.fromkeys(package.needs) if each not in seen]
    return found


def files_of(deb: bytes, is_wanted: Callable[[str], object]) -> Iterator[tuple[str, bytes]]:
    """Yields the paths and contents of a package's wanted files.

    A link to a wanted file in its own folder stands in the place of that file, and other links are left out.
    So a library has the name that programs ask for, also on a disk that knows no links.

    Raises: ValueError, tarfile.TarError.
    """
    at = len(b"!<arch>\n")
    while not deb.startswith(b"data.tar", at):
        size = int(deb[at + 48 : at + 58])
        at += 60 + size + size % 2
    contents = {}
    links = {}
    with tarfile.open(fileobj=io.BytesIO(deb[at + 60 :]), mode="r|*") as tar:
        for entry in tar:
            if not is_wanted(path := entry.name.removeprefix("./")):
                continue
            if entry.issym():
                links[path] = f"{path.rpartition('/')[0]}/{entry.linkname}"
            elif entry.isreg() and (file := tar.extractfile(entry)):
                contents[path] = file.read()
    yield from ((path, contents[target]) for path, target in links.items() if target in contents)
    yield from (each for each in contents.items() if each[0] not in links.values())
