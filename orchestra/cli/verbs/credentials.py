"""`orchestra token`, `user` and `revoke` let machines and people in, and shut them out."""

import math
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.client.context_writing import config_text
from orchestra.client.contexts import Config, Context
from orchestra.objects.printers.ages import duration
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.auth.tokens import is_join_string, parse_join_string, token_id

_ROLES = {Credential.AGENT_TOKEN: "agent", Credential.MASTER_TOKEN: "master"}
_HOLDERS = ("node", "master", "user", "token")


def _ttl_seconds(session: Session) -> int:
    if session.options.ttl < 0:
        raise UsageError("--ttl must not be negative; 0 means no end")
    return math.ceil(float(session.options.ttl))


def _masters(session: Session) -> tuple[str, ...]:
    from orchestra.aio.rpc.channel import check_address

    return tuple(map(check_address, session.options.master))


async def _create_token(session: Session) -> int:
    session.take_no_words()
    options = session.options
    masters = _masters(session)
    ttl = _ttl_seconds(session)
    if options.uses < 0:
        raise UsageError("--uses must not be negative; 0 means any number")
    made = await session.client.create_join_token(
        master=options.role == "master", ttl_seconds=ttl, uses=options.uses, description=options.description
    )
    join = parse_join_string(made.join_string)
    join = join._replace(masters=masters or join.masters)
    session.say(join.text())
    if session.out.isatty():
        within = f" within {duration(ttl)}" if ttl else ""
        session.warn(f"\nOn the new machine, run{within}: orchestra {options.role} --join STRING")
        if all(map(is_loopback, join.masters)):
            session.warn(
                "Only this machine reaches the master: for others, start it with --listen 0.0.0.0:7070"
            )
    return 0


async def _listed(session: Session, types: Sequence[int]) -> list[tuple[Credential, str, str]]:
    """Each credential, with the cells EXPIRES and AGE."""
    session.take_no_words()
    found = [each for each in await session.client.list_credentials() if each.type in types]
    now = session.now_ns() // NS_PER_SECOND
    rows = []
    for each in sorted(found, key=lambda each: (each.created_seconds, each.name)):
        left = each.expires_seconds - now
        expires = "never" if not each.expires_seconds else f"in {duration(left)}" if left > 0 else "expired"
        rows.append((each, expires, duration(now - each.created_seconds)))
    return rows


def _print(session: Session, what: str, header: str, rows: Sequence[Sequence[str]]) -> int:
    if rows:
        session.write(plain_table(header.split(), rows, headers=not session.options.no_headers))
    else:
        session.warn(f"No {what} found")
    return 0


async def _list_tokens(session: Session) -> int:
    rows = [
        [each.id, _ROLES[each.type], f"{each.uses}/{each.uses_max or 'any'}", expires, age, each.name]
        for each, expires, age in await _listed(session, tuple(_ROLES))
    ]
    return _print(session, "join tokens", "ID ROLE USES EXPIRES AGE DESCRIPTION", rows)


async def _list_users(session: Session) -> int:
    rows = [
        [each.name, ",".join(each.groups) or "<none>", expires, age]
        for each, expires, age in await _listed(session, (Credential.USER,))
    ]
    return _print(session, "users", "NAME GROUPS EXPIRES AGE", rows)


async def _create_user(session: Session) -> int:
    from orchestra.security.pki.keys import new_key, public_key_of
    from orchestra.store.persistence.disk import SystemDisk, replace_file

    options = session.options
    name = session.one_word("NAME")
    masters = _masters(session)
    ttl = _ttl_seconds(session)
    folder = Path(options.certificate_dir) if options.certificate_dir else None
    if folder is not None:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if (folder / "client.key").exists():
            raise OrchestraError(f"{folder}: has a client.key already: name another --certificate-dir")
    key = new_key()
    made = await session.client.create_user(
        name, options.groups, ttl_seconds=ttl, public_key=public_key_of(key) if folder else b""
    )
    authorities = made.certificate.authorities
    context = Context(",".join(masters or made.masters), options.namespace, authorities, token=made.token)
    session.write(config_text(Config("", name, {name: context})))
    if folder is not None:
        for file, data in (
            ("ca.crt", authorities),
            ("client.crt", made.certificate.certificate),
            ("client.key", key),
        ):
            replace_file(SystemDisk(), folder / file, data)
    if session.err.isatty():
        session.warn(
            f"Give this file to {name}, who runs: orchestra config import FILE\n"
            f"To grant rights: orchestra create rolebinding {name} --clusterrole=edit --user={name}"
        )
    return 0


async def _revoke(holder: Any, session: Session) -> int:
    words = session.words
    if holder and not words:
        raise UsageError(f"name the {holder} to revoke: see `orchestra {holder} list`")
    if not holder:
        holder, *words = words[0].split("/", 1) if len(words) == 1 else words or [""]
        holder = holder.lower().removesuffix("s")
    if holder not in _HOLDERS or not words or not all(words):
        raise UsageError("name what to revoke: node/NAME, master/NAME, user/NAME or token/ID")
    for name in words:
        if holder == "token":
            name = token_id(parse_join_string(name).token if is_join_string(name) else name) or name
        revoked = await session.client.revoke(holder, name)
        session.say(f"{holder}/{name} revoked")
        for each in revoked:
            if each.type in _ROLES and holder != "token":
                session.say(f"token/{each.id} revoked")
    if holder == "master":
        session.say(
            "The authority and the key for Secrets are replaced. Users run `orchestra config refresh`. "
            "That machine has a copy of every Secret: change what is in them."
        )
    return 0


_MASTER = Flag(
    "master",
    "The masters' addresses as the holder reaches them (HOST:PORT,...; default: the advertised ones).",
    shape="list",
)
_TOKEN_FLAGS = (
    Flag("ttl", "How long machines can join with it; 0 for no end.", shape="duration", default=86400.0),
    Flag("uses", "How many machines can join with it; 0 for any number.", shape="int"),
    Flag("role", "What they join as.", default="agent", choices=("agent", "master")),
    Flag("description", "What it is for, for `orchestra token list`."),
    _MASTER,
)
_USER_FLAGS = (
    Flag("groups", "The user's groups. Members of system:masters may do everything.", shape="list"),
    Flag("ttl", "How long the credentials last; 0 for no end.", shape="duration"),
    Flag("certificate-dir", "Also write ca.crt, client.crt and client.key there, for etcdctl and the like."),
    _MASTER,
)

COMMANDS = (
    Command(
        "token", "Create, list and revoke the join strings that let machines in.", "SUBCOMMAND [options]",
        examples="""
        # Prints the string for: orchestra agent --join STRING
        orchestra token create
        """,
        commands=(
            Command("token create", "Print a new join string. It is shown only once.", "[options]",
                    _TOKEN_FLAGS, "orchestra token create --role master --uses 1 --ttl 1h", _create_token),
            Command("token list", "List the join tokens.", "[options]", (NO_HEADERS,),
                    "orchestra token list", _list_tokens),
            Command("token revoke", "End join tokens. Machines that have joined stay.", "ID...", (),
                    "orchestra token revoke k3vq7x2a", partial(_revoke, "token")),
        ),
    ),
    Command(
        "user", "Create, list and revoke the credentials of people.", "SUBCOMMAND [options]",
        examples="""
        # Prints a context file for that person
        orchestra user create ada --groups dev
        orchestra create rolebinding dev --clusterrole=edit --group=dev
        """,
        commands=(
            Command("user create", "Print a context file with new credentials. It is shown only once.",
                    "NAME [options]", _USER_FLAGS, "orchestra user create ada --groups dev", _create_user),
            Command("user list", "List the users.", "[options]", (NO_HEADERS,),
                    "orchestra user list", _list_users),
            Command("user revoke", "End users' credentials, and their open calls.", "NAME...", (),
                    "orchestra user revoke ada", partial(_revoke, "user")),
        ),
    ),
    Command(
        "revoke", "Shut a lost or stolen machine out at once; also a user, or a join token.",
        "(node/NAME | master/NAME | user/NAME | token/ID)", (),
        """
        # Its pods move to other nodes. The join token that let it in ends too
        orchestra revoke node/pi-garden
        # Removes the member, and replaces every key that it had
        orchestra revoke master/m3
        """,
        partial(_revoke, ""),
    ),
)  # fmt: skip
