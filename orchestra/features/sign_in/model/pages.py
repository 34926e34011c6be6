"""The small HTML pages of a sign-in, such as the one that refuses a user.

Both the nodes' proxies and the masters send them. A page loads no other file, because at an application's
host every other URL belongs to the application.
"""

from typing import Final

# The response headers of a page, except for its type.
PAGE_HEADERS: Final = (
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'"),
    ("referrer-policy", "no-referrer"),
)
PAGE_TYPE: Final = "text/html; charset=utf-8"
_STYLE: Final = (
    ":root{color-scheme:light dark}"
    "body{font:1rem/1.5 system-ui,sans-serif;max-width:28rem;margin:16vh auto 0;padding:1.5rem;"
    "overflow-wrap:anywhere}h1{font-size:1.4rem}"
)


def page(title: str, *paragraphs: str) -> str:
    """Returns a whole page. The arguments are HTML, so the caller has to escape any user's text in them."""
    body = "".join(f"<p>{each}</p>" for each in paragraphs)
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width,initial-scale=1">'
        f"<title>{title}</title><style>{_STYLE}</style><main><h1>{title}</h1>{body}</main></html>\n"
    )
