"""Downloads the manifest that -f names by a URL."""

import time
import urllib.request
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError, URLError

from orchestra.base.errors import UsageError

_SILENCE_SECONDS = 30
_WHOLE_SECONDS = 300


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Follows redirects, unless one would leave HTTPS or HTTP."""

    max_redirections = 10

    def redirect_request(self, req: Any, fp: Any, code: int, msg: str, headers: Any, newurl: str) -> Any:
        # The library would read the redirect's body, however long it is.
        fp.close()
        if (scheme := newurl.partition(":")[0].lower()) not in ("https", req.type):
            raise URLError(f"the server redirects from {req.type} to {scheme}")
        return super().redirect_request(req, fp, code, msg, headers, newurl)


def download(url: str, bytes_max: int) -> bytes:
    """Returns the first `bytes_max` bytes at a URL, through the environment's proxy. Raises: UsageError."""
    data = bytearray()
    deadline = time.monotonic() + _WHOLE_SECONDS
    try:
        with urllib.request.build_opener(_Redirects).open(url, timeout=_SILENCE_SECONDS) as answer:
            while len(data) < bytes_max and (piece := answer.read1(bytes_max - len(data))):
                if time.monotonic() > deadline:
                    raise URLError(f"the download takes more than {_WHOLE_SECONDS} s")
                data += piece
            # A manifest that is cut off may still be valid YAML.
            if answer.length and len(data) < bytes_max:
                raise URLError("the server has ended its answer early")
    except HTTPError as error:
        error.close()
        raise UsageError(f'unable to read URL "{url}", server reported status {error.code}') from None
    except (OSError, HTTPException, ValueError) as error:
        why = error.reason if isinstance(error, URLError) else error
        raise UsageError(f'unable to read URL "{url}": {why}') from None
    return bytes(data)
