"""The API users of root and of the master's own Unix user, who call at the master's local socket."""

import pwd
from functools import cache

from orchestra.security.auth.model import AUTHENTICATED, LOCAL_PREFIX, SUPERUSERS, User


@cache
def local_user(uid: int) -> User:
    """Returns the API user system:local:NAME for a Unix user. Its groups include system:masters."""
    try:
        name = pwd.getpwuid(uid).pw_name
    except KeyError:
        name = str(uid)
    return User(LOCAL_PREFIX + name, (SUPERUSERS, AUTHENTICATED))
