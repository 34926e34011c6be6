"""Which certificates a TLS client trusts: those of the machine's certificate authorities, or any."""

import os
import ssl
from functools import cache


def requests_variables() -> dict[str, str]:
    """Returns the variables for a child process that uses requests, which otherwise trusts only certifi."""
    file = ssl.get_default_verify_paths().cafile
    is_chosen = os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
    return {"REQUESTS_CA_BUNDLE": file} if file and not is_chosen else {}


@cache
def unverified_context() -> ssl.SSLContext:
    """Accepts any certificate, as Kubernetes does with pods, whose certificates no known CA has signed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
