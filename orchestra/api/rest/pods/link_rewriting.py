"""Rewrites the URLs in a proxied response, so that they lead through the API server's proxy again.

A page behind `pods/NAME/proxy/` does not know that prefix. So, as in Kubernetes, the prefix is added to links
such as `/style.css`. This applies to HTML pages and to Location headers. The module does no I/O.
"""

import re
from collections.abc import Callable, Collection
from typing import Final

# The attributes that hold a URL, with the elements in which they do.
_URL_ATTRIBUTES: Final = {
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
# The content of these elements is raw text, even if it looks like markup. The values match their end tags.
_RAW_TEXT_ENDS: Final = {
    name: re.compile(b"</" + name, re.IGNORECASE) for name in (b"script", b"style", b"textarea", b"title")
}
# The start of a comment or of an opening tag. Group 1 is "!--" or the element's name.
_TAG: Final = re.compile(rb"<(!--|[a-zA-Z][^\s/>]{0,31})")
# The next part of an opening tag. Group 1 is the closing ">", group 2 an attribute's name, and group 3 its
# "=" with the opening quote, if any.
_ATTRIBUTE: Final = re.compile(rb"""[\s/]{0,64}(?:(>)|([^\s/>=]{1,64})\s{0,64}(=\s{0,64}["']?)?|=?)""")
_COMMENT_END: Final = re.compile(rb"-->")
_VALUE_END: Final = {b'"': re.compile(b'"'), b"'": re.compile(b"'")}
# The end of an attribute value without quotes.
_UNQUOTED_VALUE_END: Final = re.compile(rb"(?=[\s>])")
# The optional scheme and the host of a URL. Group 1 is the host with its port.
_ORIGIN: Final = re.compile(rb"(?:[a-zA-Z][a-zA-Z0-9+.-]{0,15}:)?//([^/?#]{0,300})")
# At most this many bytes at the end of a chunk are scanned again with the next chunk, because a string such
# as "</textarea" or "-->" may be split between the two.
_TAIL_BYTES: Final = 12


class UrlRewriter:
    """Rewrites a single URL.

    prefix: the proxy's path, without a trailing slash or any character that HTML would have to escape.
    proxy_host: the host that the client has requested.
    backend_hosts: the hosts by which the pod may refer to itself.
    """

    def __init__(self, prefix: str, proxy_host: str, backend_hosts: Collection[str]) -> None:
        self._prefix = prefix.encode()
        self._proxy_host = proxy_host.encode()
        self._backend_hosts = [each.encode() for each in backend_hosts]
        # How many bytes from the start of a URL `rewrite` needs: 320 for the longest scheme and host that
        # _ORIGIN matches, and enough of the path to compare it with the prefix.
        self.start_bytes = len(self._prefix) + 320

    def rewrite(self, url: bytes) -> bytes:
        """Returns a URL, or the start of one, as the client must request it.

        Relative paths and URLs of other hosts stay unchanged.
        """
        origin = b""
        path = url
        if found := _ORIGIN.match(url):
            if found[1] != self._proxy_host and found[1] not in self._backend_hosts:
                return url
            origin = found[0] if found[1] == self._proxy_host else b""
            path = url[found.end() :]
        if not path.startswith(b"/"):
            return url
        return origin + (path if path.startswith(self._prefix) else self._prefix + path)


class HtmlRewriter:
    """Rewrites the links of an HTML page as it streams through, and changes nothing else.

    It is a state machine with one `_scan_*` method for each state. Each method advances in the buffer, and
    returns False if it needs more bytes. At most about 1 KiB is held back between two calls of `feed`.
    """

    def __init__(self, url_rewriter: UrlRewriter) -> None:
        self._url_rewriter = url_rewriter
        self._buffer = b""
        # Offsets in `_buffer`. The bytes before `_position` have been scanned, and those before `_copied` are
        # already in `_output`. Invariant: _copied <= _position.
        self._position = 0
        self._copied = 0
        self._output: list[bytes] = []
        # The name of the current element, in lower case.
        self._element = b""
        # The method of the current state.
        self._state: Callable[[], bool] = self._scan_text
        # The pattern that ends the current comment, attribute value or raw text, and the state after that.
        self._end = _COMMENT_END
        self._next_state = self._state

    def feed(self, data: bytes) -> bytes:
        """Takes the next chunk of the page, and returns the bytes for the client. b"" ends the page."""
        self._buffer += data
        while self._state():
            continue
        end = self._position if data else len(self._buffer)
        output = b"".join((*self._output, self._buffer[self._copied : end]))
        self._buffer = self._buffer[end:]
        self._position = 0
        self._copied = 0
        self._output = []
        return output

    def _scan_text(self) -> bool:
        found = _TAG.search(self._buffer, self._position)
        if found is None:
            return self._advance_to_tail()
        if found.end() == len(self._buffer):
            # The element's name may continue in the next chunk.
            self._position = found.start()
            return False
        self._position = found.end()
        self._element = found[1].lower()
        if self._element == b"!--":
            return self._skip_to(_COMMENT_END, self._scan_text)
        self._state = self._scan_attribute
        return True

    def _scan_attribute(self) -> bool:
        found = _ATTRIBUTE.match(self._buffer, self._position)
        if found is None or found.end() == len(self._buffer):
            return False
        self._position = found.end()
        tag_end, name, equals_sign = found.groups()
        if tag_end:
            self._state = self._scan_text
            if self._element in _RAW_TEXT_ENDS:
                self._skip_to(_RAW_TEXT_ENDS[self._element], self._scan_text)
        elif equals_sign:
            self._skip_to(_VALUE_END.get(equals_sign[-1:], _UNQUOTED_VALUE_END), self._scan_attribute)
            if self._element in _URL_ATTRIBUTES.get(name.lower(), ()):
                # Rewrite the start of the value first. `_scan_url` then skips to the end that was just set.
                self._state = self._scan_url
        return True

    def _scan_url(self) -> bool:
        limit = self._position + self._url_rewriter.start_bytes
        found = self._end.search(self._buffer, self._position, limit)
        if found is None and len(self._buffer) < limit:
            return False
        end = limit if found is None else found.start()
        self._output += (
            self._buffer[self._copied : self._position],
            self._url_rewriter.rewrite(self._buffer[self._position : end]),
        )
        self._position = self._copied = end
        self._state = self._scan_to_end
        return True

    def _skip_to(self, end: re.Pattern[bytes], after: Callable[[], bool]) -> bool:
        """Enters the state that skips everything up to `end`, after which the state is `after`."""
        self._end = end
        self._next_state = after
        self._state = self._scan_to_end
        return True

    def _scan_to_end(self) -> bool:
        found = self._end.search(self._buffer, self._position)
        if found is None:
            return self._advance_to_tail()
        self._position = found.end()
        self._state = self._next_state
        return True

    def _advance_to_tail(self) -> bool:
        """Advances past all bytes except a tail in which a tag or "-->" may begin. Returns False."""
        self._position = max(self._position, len(self._buffer) - _TAIL_BYTES)
        starts = [found for byte in b"<-" if (found := self._buffer.find(byte, self._position)) >= 0]
        self._position = min(starts, default=len(self._buffer))
        return False
