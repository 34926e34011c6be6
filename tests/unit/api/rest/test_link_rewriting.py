"""The proxy rewrites the links of a page and nothing else, however the page is cut into pieces."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.api.rest.pods.link_rewriting import HtmlRewriter, UrlRewriter

LINKS = UrlRewriter("/P", "master", ["10.0.0.1:80"])


def rewritten(page: bytes, size: int) -> bytes:
    rewriter = HtmlRewriter(LINKS)
    pieces = [page[at : at + size] for at in range(0, len(page), size)]
    return b"".join(map(rewriter.feed, [*pieces, b""]))


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ('<a href="/x">t</a>', '<a href="/P/x">t</a>'),
        ("<IMG alt='>' SRC = /x?y>", "<IMG alt='>' SRC = /P/x?y>"),
        ('<a href="http://10.0.0.1:80/x">', '<a href="/P/x">'),
        ('<a href="https://master/x">', '<a href="https://master/P/x">'),
        (
            '<script src="/s">"<a href=/x>"</script><a href=/y>',
            '<script src="/P/s">"<a href=/x>"</script><a href=/P/y>',
        ),
        ('<a href="x"><a href="//other/x"><a href="/P/x"><p href="/x"><!-- <a href="/x"> -->', None),
    ],
)
@pytest.mark.parametrize("size", [1, 1000])
def test_links_lead_through_the_proxy(page, expected, size):
    assert rewritten(page.encode(), size).decode() == (expected or page)


PARTS = [
    b"<a",
    b"<script",
    b"</script",
    b">",
    b" ",
    b"href",
    b"=",
    b'"',
    b"'",
    b"/x",
    b"<!--",
    b"-->",
    b"x" * 400,
]


@given(st.lists(st.sampled_from(PARTS), max_size=30), st.integers(1, 50))
def test_pieces_change_nothing_and_only_prefixes_are_added(parts, size):
    page = b"".join(parts)
    assert rewritten(page, size) == rewritten(page, 1 << 20)
    assert rewritten(page, size).replace(b"/P", b"") == page


@pytest.mark.parametrize("start", [b"<", b"<a ", b'<a href="/', b"<!--", b"<script>"])
def test_little_is_held_back(start):
    assert len(HtmlRewriter(LINKS).feed(start + b"x" * 10_000)) > 9000
