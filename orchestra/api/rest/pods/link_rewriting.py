"""Rewrites the links in a pod's responses, so that they lead through the proxy again. Pure."""

import re
from collections.abc import Callable, Collection
from typing import Final

# The attributes that hold a URL, with the elements in which they do.
_URLS: Final = {
    name.encode(): frozenset(elements.encode().split())
    for name, elements in {
        "action": "form",
        "background": "body",
        "cite": "blockquote del ins q",
        "classid": "object",
        "codebase": "applet object",
        "data": "object",
        "formaction": "button input",
        "href": "a area base link",
        "icon": "command",
        "longdesc": "frame iframe img",
        "manifest": "html",
        "poster": "video",
        "profile": "head",
        "src": "audio embed frame iframe img input script source video",
        "usemap": "img input object",
    }.items()
}
# What these elements contain is text, whatever it looks like.
_RAW: Final = {
    name: re.compile(b"</" + name, re.IGNORECASE) for name in (b"script", b"style", b"textarea", b"title")
}
_TAG: Final = re.compile(rb"<(!--|[a-zA-Z][^\s/>]{0,31})")
_ATTRIBUTE: Final = re.compile(rb"""[\s/]{0,64}(?:(>)|([^\s/>=]{1,64})\s{0,64}(=\s{0,64}["']?)?|=?)""")
_COMMENT_END: Final = re.compile(rb"-->")
_VALUE_END: Final = {b'"': re.compile(b'"'), b"'": re.compile(b"'")}
_BARE_END: Final = re.compile(rb"(?=[\s>])")
_ORIGIN: Final = re.compile(rb"(?:[a-zA-Z][a-zA-Z0-9+.-]{0,15}:)?//([^/?#]{0,300})")
# No pattern above looks further back than this when it meets the end of what has come so far.
_END_BYTES: Final = 12


class Links:
    """Says how URLs change behind a proxy.

    `prefix` is the proxy's path, without a last slash and with nothing that HTML would have to escape.
    `front` is the host that the client has asked, and `backs` are the hosts that name the pod.
    """

    def __init__(self, prefix: str, front: str, backs: Collection[str]) -> None:
        self._prefix = prefix.encode()
        self._front = front.encode()
        self._backs = [each.encode() for each in backs]
        # So many bytes at the start of a URL decide what becomes of it.
        self.start_bytes = len(self._prefix) + 320

    def rewrite(self, url: bytes) -> bytes:
        """Returns a URL, or the start of one, as the client has to ask for it."""
        origin = b""
        path = url
        if found := _ORIGIN.match(url):
            if found[1] != self._front and found[1] not in self._backs:
                return url
            origin = found[0] * (found[1] == self._front)
            path = url[found.end() :]
        if not path.startswith(b"/"):
            return url
        return origin + (path if path.startswith(self._prefix) else self._prefix + path)


class HtmlRewriter:
    """Rewrites a page piece by piece, and changes nothing but its links. Bound: holds back about 1 KiB."""

    def __init__(self, links: Links) -> None:
        self._links = links
        self._data = b""
        # What comes before `_at` is read, and what comes before `_sent` is in `_output`.
        self._at = self._sent = 0
        self._output: list[bytes] = []
        self._element = b""
        # Reads on, and returns False if it needs more bytes.
        self._step: Callable[[], bool] = self._text
        # What ends the present comment, value or raw text, and the step that follows.
        self._end = _COMMENT_END
        self._after = self._step
        self._is_last = False

    def feed(self, data: bytes) -> bytes:
        """Returns as much of the page as is decided. An empty piece ends the page."""
        self._data = self._data + data
        self._is_last = not data
        while self._step():
            continue
        end = len(self._data) if self._is_last else self._at
        output = b"".join((*self._output, self._data[self._sent : end]))
        self._data = self._data[end:]
        self._at = 0
        self._sent = 0
        self._output = []
        return output

    def _text(self) -> bool:
        found = _TAG.search(self._data, self._at)
        if found is None:
            return self._pass_on()
        if found.end() == len(self._data):
            self._at = found.start()
            return False
        self._at, self._element = found.end(), found[1].lower()
        if self._element == b"!--":
            return self._skip_to(_COMMENT_END, self._text)
        self._step = self._attribute
        return True

    def _attribute(self) -> bool:
        found = _ATTRIBUTE.match(self._data, self._at)
        if found is None or found.end() == len(self._data):
            return False
        self._at = found.end()
        if found[1]:
            self._step = self._text
            return self._element not in _RAW or self._skip_to(_RAW[self._element], self._text)
        if found[3]:
            self._skip_to(_VALUE_END.get(found[3][-1:], _BARE_END), self._attribute)
            if self._element in _URLS.get(found[2].lower(), ()):
                self._step = self._url
        return True

    def _url(self) -> bool:
        limit = self._at + self._links.start_bytes
        found = self._end.search(self._data, self._at, limit)
        if found is None and len(self._data) < limit:
            return False
        end = limit if found is None else found.start()
        self._output += (self._data[self._sent : self._at], self._links.rewrite(self._data[self._at : end]))
        self._at = self._sent = end
        self._step = self._skip
        return True

    def _skip_to(self, end: re.Pattern[bytes], after: Callable[[], bool]) -> bool:
        self._end = end
        self._after = after
        self._step = self._skip
        return True

    def _skip(self) -> bool:
        found = self._end.search(self._data, self._at)
        if found is None:
            return self._pass_on()
        self._at = found.end()
        self._step = self._after
        return True

    def _pass_on(self) -> bool:
        """Lets everything go but the last bytes, if what is searched for may begin in them."""
        self._at = max(self._at, len(self._data) - _END_BYTES)
        starts = [found for mark in b"<-" if (found := self._data.find(mark, self._at)) >= 0]
        self._at = min(starts, default=len(self._data))
        return False
