"""The values of the --acme flags."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class AcmeSettings:
    """The masters' settings for the ACME server from which they order certificates."""

    # The URL of the server's ACME directory.
    directory: str
    # A file of CA certificates with which to verify the server's own TLS. With "", the public CAs are used.
    ca_file: str = ""
    email: str = ""
    # The external account binding (RFC 8555, §7.3.4), if the server requires one.
    eab_id: str = ""
    eab_key: str = field(default="", repr=False)
    # Whether the masters delay orders that would exceed Let's Encrypt's rate limits.
    is_limited: bool = True
