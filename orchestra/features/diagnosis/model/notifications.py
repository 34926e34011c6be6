"""The settings of notifications: a Secret for each destination, and one ConfigMap with the mutes.

No error here quotes a URL, because it may hold a token.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from orchestra.base.url_logins import HOW_TO_ESCAPE, has_escape_in_login, has_unclear_host, with_escaped_login
from orchestra.objects.problems.problem import Problem

NAMESPACE: Final = "kube-system"
SECRET_PREFIX: Final = "orchestra-notify-"
MUTES_CONFIG_MAP: Final = "orchestra-notify-mutes"
DESTINATIONS_MAX: Final = 10
MUTES_MAX: Final = 100
URL_CHARS_MAX: Final = 4096
AFTER_SECONDS_DEFAULT: Final = 120
# Uptime Kuma alerts after 61 s by default. This leaves time for a request that hangs, and for its retry.
HEARTBEAT_SECONDS: Final = 30
_AFTER_SECONDS_MAX: Final = 86400
_LABEL_CHARS_MAX: Final = 60
# These services have one fixed server, and a token in place of the host.
FIXED_SERVER_SCHEMES: Final = ("discord", "gchat", "pover", "slack", "telegram", "tgram")
# Apprise's parameters whose values may have an "@".
_ADDRESS_PARAMETER: Final = re.compile(
    r"[?&](?:(?:b?cc|email|from|name|reply|to|user)=[^&/?]*|pass(?:word)?=[^&]*)(?=&|$)"
)


@dataclass(frozen=True, slots=True)
class Destination:
    """The content of a destination's Secret."""

    url: str = field(repr=False)
    # The URL gets a GET request every HEARTBEAT_SECONDS, and no messages.
    is_heartbeat: bool
    # How long a problem must last until it is sent.
    after_seconds: int
    # The start of each message's title.
    title: str
    # A test message is sent once for each value.
    test: str

    @property
    def service(self) -> str:
        return "heartbeat" if self.is_heartbeat else self.url.partition("://")[0].lower()


def read_destination(data: Mapping[str, bytes]) -> Destination:
    """Parses the data of a Secret. Raises: ValueError."""
    values = {key: value.decode(errors="replace").strip() for key, value in data.items()}
    is_heartbeat = "heartbeat" in values
    if is_heartbeat == ("url" in values):
        raise ValueError('the Secret needs exactly one of the keys "url" and "heartbeat"')
    url = values["heartbeat" if is_heartbeat else "url"]
    if len(url) > URL_CHARS_MAX:
        raise ValueError(f"the URL has more than {URL_CHARS_MAX} characters")
    if is_heartbeat and not url.startswith(("http://", "https://")):
        raise ValueError("a heartbeat's URL must begin with https:// or http://")
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9]{1,19}://.+", url) or not url.isprintable():
        raise ValueError("a destination is one URL, such as ntfys://ntfy.sh/TOPIC or https://HOST/PATH")
    after = values.get("after", str(AFTER_SECONDS_DEFAULT))
    if not re.fullmatch("[0-9]{1,5}", after) or not 1 <= int(after) <= _AFTER_SECONDS_MAX:
        raise ValueError(f'"after" must be between 1 and {_AFTER_SECONDS_MAX} seconds')
    title = values.get("title") or "Orchestra"
    if len(title) > _LABEL_CHARS_MAX or not title.isprintable():
        raise ValueError(f"the title must be one line of at most {_LABEL_CHARS_MAX} characters")
    test = values.get("test") or "first"
    return Destination(_unambiguous(url), is_heartbeat, int(after), title, test[:_LABEL_CHARS_MAX])


def _unambiguous(url: str) -> str:
    """Returns a URL in which every parser finds the same host. Raises: ValueError."""
    scheme = url.partition("://")[0].lower()
    if scheme in FIXED_SERVER_SCHEMES:
        return url
    address, mark, query = url.partition("?")
    other_parameters = query if scheme in ("http", "https") else _ADDRESS_PARAMETER.sub("", mark + query)
    if has_unclear_host(f"{address}?{other_parameters}"):
        raise ValueError(f"the URL's host is unclear: {HOW_TO_ESCAPE}")
    return with_escaped_login(url)


def escape_hint(typed_url: str, failure: str) -> str:
    """Returns a hint if the server has refused a login in which a "%" was taken for an escape, or else ""."""
    is_refused = failure.endswith(("status 401", "status 403", "the user name or the password"))
    applies = is_refused and has_escape_in_login(typed_url)
    return ' (a "%" in a password must be written as %25)' if applies else ""


class Mute(NamedTuple):
    """Holds back the messages about some problems."""

    # Shell patterns for the problem's namespace, and for its id or that id's first segments.
    namespace: str
    pattern: str
    # A Unix time, or 0 for a permanent exclusion.
    until: int

    def matches(self, namespace: str, problem_id: str) -> bool:
        path = f"{problem_id.lower()}/"
        return fnmatchcase(namespace, self.namespace) and fnmatchcase(path, f"{self.pattern.lower()}/*")


def former_id(problem: Problem) -> str:
    """Returns the id that a problem has in the mutes and the incidents which 0.7.0 has stored."""
    topic = problem.id.partition("/")[0]
    if topic not in ("persistentvolumeclaim", "persistentvolume") and problem.id != "node/no-nodes":
        return problem.id
    first_clause = re.split(r": | \(|; |\. ", problem.cause.lower(), maxsplit=1)[0]
    return "-".join(re.findall(r"(?<![a-z0-9./-])[a-z][a-z0-9./-]*", first_clause))


def read_mutes(data: Mapping[str, str], now: float) -> list[Mute]:
    """Returns the mutes of the ConfigMap that have not expired. A malformed line mutes nothing."""
    lines = re.findall(r"^(\S{1,63}) (\S{1,400}) ([0-9]{1,12})$", data.get("mutes", ""), re.MULTILINE)
    mutes = (Mute(namespace, pattern, int(until)) for namespace, pattern, until in lines[:MUTES_MAX])
    return [each for each in mutes if not each.until or each.until > now]


def mutes_data(mutes: Iterable[Mute]) -> dict[str, str]:
    """Returns the data of the ConfigMap."""
    return {"mutes": "".join(f"{each.namespace} {each.pattern} {each.until}\n" for each in mutes)}
