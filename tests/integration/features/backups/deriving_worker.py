"""A child of `messages_of`, whose job is a password. It sends how many keys it had to derive."""

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.job import send, serve
from orchestra.features.backups.restic import derived_keys


async def _run(password):
    before = set(derived_keys.remembered)
    derived_keys.derive(password, b"salt", 32, n=2, r=1, p=1)
    send(len(derived_keys.remembered.keys() - before))
    if password == "wrong":
        raise OrchestraError("the password is wrong")


if __name__ == "__main__":
    serve(_run)
