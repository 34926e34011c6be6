"""Why a server cannot be reached, or was lost: a CallError's details, in the same words with each engine."""

from typing import Final

REFUSED: Final = "connection refused"
NO_ROUTE: Final = "no route to host"
NO_NETWORK: Final = "network is unreachable"
UNKNOWN_HOST: Final = "unknown host name"
SILENT: Final = "it does not answer"
FELL_SILENT: Final = "it does not answer any more"
CLOSED: Final = "connection closed"
# It accepts connections, and closes them at the first bytes.
HUNG_UP: Final = "it closes connections at once"
UNREACHABLE: Final = "cannot connect"

# Of TLS. The first one is followed by the reason, in brackets.
UNTRUSTED: Final = "its certificate is not trusted"
ANOTHER_ADDRESS: Final = "its certificate is for another address"
NO_CERTIFICATE: Final = "it requires a client certificate that it trusts"
NO_TLS: Final = "it does not speak TLS"
# Why a server refuses a connection.
NOT_TRUSTING: Final = "it does not trust this server"

_ANOTHER_CLUSTER: Final = (
    "the pin of the join string, or the credentials, are another cluster's: check the address, or get new "
    "ones on a master with `orchestra token create` or `orchestra user create NAME`"
)


def advice(cause: str) -> str:
    """A cause of TLS within a cluster, with what helps; "" for other causes."""
    if cause.startswith((UNTRUSTED, NO_CERTIFICATE, NOT_TRUSTING)):
        return f"{cause}; {_ANOTHER_CLUSTER}"
    if cause.startswith(NO_TLS):
        return f"{cause}; an open cluster takes no credentials until `orchestra cluster secure` closes it"
    return ""
