"""The messages that explain why a gRPC connection could not be made, or was lost.

With both engines, these messages appear in `CallError.details`, so callers can compare against the constants.
Users see them after an address, as in "cannot connect to HOST: it does not answer". In every message, "it"
means the other end of the connection.
"""

from typing import Final

REFUSED: Final = "connection refused"
NO_ROUTE: Final = "no route to host"
NO_NETWORK: Final = "network is unreachable"
UNKNOWN_HOST: Final = "unknown host name"
TIMED_OUT: Final = "it does not answer"
STOPPED_RESPONDING: Final = "it does not answer any more"
CLOSED: Final = "connection closed"
# The server accepts connections, but closes them when it receives the first bytes.
CLOSED_IMMEDIATELY: Final = "it closes connections at once"
UNREACHABLE: Final = "cannot connect"

# TLS failures. UNTRUSTED is followed by the reason, in parentheses.
UNTRUSTED: Final = "its certificate is not trusted"
WRONG_HOSTNAME: Final = "its certificate is for another address"
CLIENT_CERTIFICATE_REFUSED: Final = "it requires a client certificate that it trusts"
NO_TLS: Final = "it does not speak TLS"
# This message is for a server's log. Here "it" is a client that has rejected the server's certificate.
SERVER_NOT_TRUSTED: Final = "it does not trust this server"

# A join string's "pin" is the public key of the cluster's CA, with which the node verifies the masters.
_WRONG_CLUSTER_ADVICE: Final = (
    "the pin of the join string, or the credentials, are another cluster's: check the address, or get new "
    "ones on a master with `orchestra token create` or `orchestra user create NAME`"
)


def advice(cause: str) -> str:
    """Returns a TLS failure's message, followed by advice on how to fix it. Returns "" for other causes."""
    if cause.startswith((UNTRUSTED, CLIENT_CERTIFICATE_REFUSED, SERVER_NOT_TRUSTED)):
        return f"{cause}; {_WRONG_CLUSTER_ADVICE}"
    if cause.startswith(NO_TLS):
        # An "open" cluster runs without TLS and authentication.
        return f"{cause}; an open cluster takes no credentials until `orchestra cluster secure` closes it"
    return ""
