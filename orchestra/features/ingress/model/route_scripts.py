"""The variables and the limits of scripts, the short programs in routes that replace nginx's snippets.

`Script` and `HostScript` in `routes_v1.proto` define them. Their templates have all variables of
`route_templates.py`, and those below. In a script, `uri`, `args`, `is_args` and `arg_NAME` have the values
after the steps that have run so far. `uri` is percent-encoded, but a condition on it sees the decoded path.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes

# "&" and the query, or nothing if there is no query.
MORE_ARGS: Final = "more_args"
# In an edit of a request header: the value that this header has before the edit.
HEADER_VALUE: Final = "header_value"
# The HTTP date that lies a number of seconds in the future or in the past.
DATE_VARIABLE: Final = re.compile(r"date_(plus|minus)_([0-9]{1,10})")
# The beginning of the name of a variable that a step has set. It is empty until then.
OWN_PREFIX: Final = "own_"
OWN_VARIABLE: Final = re.compile(rf"{OWN_PREFIX}[a-z0-9_]{{1,64}}")
# With a digit from 1 to 9, the variable for a group of the most recently tested pattern.
GROUP_PREFIX: Final = "group_"
# The same group with `&`, `+` and `;` percent-encoded, so that it stays one parameter's value in a query.
QUERY_GROUP_PREFIX: Final = "query_group_"

# The request headers in which the proxy describes the client and its URL. The proxy's own checks read them.
FORWARDING_HEADERS: Final = (
    "host",
    "x-real-ip",
    "x-scheme",
    *(f"x-forwarded-{name}" for name in ("for", "host", "port", "proto", "scheme")),
)
# The beginning of the headers that the parts of the proxy send to each other. No script may change them.
INTERNAL_HEADER_PREFIX: Final = "x-orchestra-"

REDIRECT_STATUSES: Final = (301, 302, 303, 307, 308)


def all_steps(steps: Iterable[routes.Step]) -> Iterator[routes.Step]:
    """Yields steps together with those in their branches."""
    for step in steps:
        yield step
        yield from all_steps(step.branch.steps)


def only_redirects_to_https(rule: routes.Rule) -> bool:
    """Whether a rule sends the unchanged request to HTTPS."""
    redirect = rule.redirect
    return redirect.scheme == "https" and not (
        redirect.host or redirect.location or redirect.HasField("path")
    )
