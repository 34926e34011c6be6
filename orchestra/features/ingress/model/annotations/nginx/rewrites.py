"""Converts the targets of nginx's `rewrite` and `return` into the rewrites and redirects of routing rules.

ingress-nginx implements annotations such as rewrite-target and permanent-redirect with these directives, and
snippets contain them. The functions are parsers as in `../values.py`: they raise a ValueError whose text
completes the sentence "The annotation has to be ...".
"""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.pb import routes_v1_pb2 as routes

_REDIRECT_FLAGS: Final = {"redirect": 302, "permanent": 301}
# nginx redirects to a replacement that begins like this, whatever the flag is.
_ABSOLUTE_URL: Final = re.compile(r"https?://|\$\{?scheme\b")
_NOT_IN_URLS: Final = re.compile(r"[\s\x00-\x1f\x7f\"\\]")
_ORIGIN: Final = "${scheme}://${http_host}"


def nginx_rewrite(pattern: str, replacement: str, flag: str, reader: AnnotationReader) -> routes.Rewrite:
    """Converts `rewrite PATTERN REPLACEMENT FLAG`, where the flag may be "". Raises: ValueError.

    The flag `last` is treated as `break`: the rewritten request stays with its rule.
    """
    status = _REDIRECT_FLAGS.get(flag, 302 if _ABSOLUTE_URL.match(replacement) else 0)
    # In nginx, a final question mark means that the request's query is not appended.
    text = replacement.removesuffix("?")
    template = location_template(text, reader) if status else _url_template(text, reader)
    return routes.Rewrite(
        pattern=pattern,
        replacement=template,
        # $request_uri already contains the query.
        drops_query=replacement.endswith("?") or (not status and "${request_uri}" in template),
        redirect_status=status,
        is_last=bool(flag),
    )


def location_template(target: str, reader: AnnotationReader) -> str:
    """Converts the target of a redirect, a URL or a path, into a template. Raises: ValueError."""
    template = _url_template(target, reader)
    is_path = re.match(r"/|\$\{(?:request_uri|uri)\}", template) is not None
    # With a variable, the path could begin with "//", which a client would take for another host.
    is_relative = "$" not in template and has_relative_redirects(reader)
    return _ORIGIN + template if is_path and not is_relative else template


def has_relative_redirects(reader: AnnotationReader) -> bool:
    """Whether a redirect to a path leaves out the scheme and the host."""
    return reader.boolean("relative-redirects", default=reader.global_settings.boolean("relative-redirects"))


def _url_template(text: str, reader: AnnotationReader) -> str:
    if _NOT_IN_URLS.search(text):
        raise ValueError("a path or a URL, without spaces, quotes and backslashes")
    return reader.template(text, has_groups=True)
