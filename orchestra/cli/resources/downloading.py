"""Downloads a manifest for `-f URL`, as kubectl does."""

import time
import urllib.request
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError, URLError

from orchestra.base.errors import UsageError
from orchestra.base.url_logins import has_unclear_host

_IDLE_TIMEOUT_SECONDS = 30
_TOTAL_TIMEOUT_SECONDS = 300


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Follows redirects to HTTPS, and from HTTP to HTTP. It refuses all others."""

    max_redirections = 10

    def redirect_request(self, req: Any, fp: Any, code: int, msg: str, headers: Any, newurl: str) -> Any:
        # Close the redirect response. Otherwise urllib would read its whole body, however long it is.
        fp.close()
        if (scheme := newurl.partition(":")[0].lower()) not in ("https", req.type):
            raise URLError(f"the server redirects from {req.type} to {scheme}")
        return super().redirect_request(req, fp, code, msg, headers, newurl)


def download(url: str, bytes_max: int) -> bytes:
    """Returns the first `bytes_max` bytes at a URL. Honors HTTPS_PROXY and the like. Raises: UsageError."""
    # urllib would look the login up as a part of the host's name, and the errors below would print it.
    if has_unclear_host(url) or "@" in url.split("/")[2]:
        raise UsageError(
            'a manifest\'s URL cannot have a login: pipe `curl` into `-f -`. In a path, write "@" as %40'
        )
    data = bytearray()
    deadline = time.monotonic() + _TOTAL_TIMEOUT_SECONDS
    try:
        with urllib.request.build_opener(_Redirects).open(url, timeout=_IDLE_TIMEOUT_SECONDS) as response:
            while len(data) < bytes_max:
                piece = response.read1(bytes_max - len(data))
                if not piece:
                    break
                if time.monotonic() > deadline:
                    raise URLError(f"the download takes more than {_TOTAL_TIMEOUT_SECONDS} s")
                data += piece
            # `length` is the part of the Content-Length that has not arrived. Check it here, because the YAML
            # parser may not notice that a manifest is truncated.
            if response.length and len(data) < bytes_max:
                raise URLError("the server has ended its answer early")
    except HTTPError as error:
        error.close()
        raise UsageError(f'unable to read URL "{url}", server reported status {error.code}') from None
    except (OSError, HTTPException, ValueError) as error:
        why = error.reason if isinstance(error, URLError) else error
        raise UsageError(f'unable to read URL "{url}": {why}') from None
    return bytes(data)
