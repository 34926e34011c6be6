"""Implements `orchestra token`, `user` and `revoke`, which issue and revoke access for machines and people.

A new user's credentials are printed as a "context file", Orchestra's counterpart of a kubeconfig. A join
token is identified by its `id`, and its `name` field holds the text of --description.
"""

import math
import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.client.context_writing import config_text
from orchestra.client.contexts import Config, Context
from orchestra.objects.printers.ages import human_duration
from orchestra.pb.access_v1_pb2 import Revocation
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.auth.tokens import is_join_string, parse_join_string, token_id

_ROLE_BY_TOKEN_TYPE = {Credential.AGENT_TOKEN: "agent", Credential.MASTER_TOKEN: "master"}
_REVOCABLE_TYPES = ("node", "master", "user", "token")
_NODES_SHOWN_MAX: Final = 5
_APPLICATION_SESSIONS: Final = (
    "The session keys are replaced, so all users of protected applications sign in again. WebSockets that "
    "are open there stay open."
)


def _ttl_seconds(session: Session) -> int:
    if session.options.ttl < 0:
        raise UsageError("--ttl must not be negative; 0 means no expiry")
    return math.ceil(float(session.options.ttl))


def _master_addresses(session: Session) -> tuple[str, ...]:
    """Returns the validated addresses of --master."""
    from orchestra.aio.rpc.channel import check_address

    return tuple(map(check_address, session.options.master))


async def _create_token(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    masters = _master_addresses(session)
    ttl = _ttl_seconds(session)
    if options.uses < 0:
        raise UsageError("--uses must not be negative; 0 means any number")
    created = await session.client.create_join_token(
        master=options.role == "master", ttl_seconds=ttl, uses=options.uses, description=options.description
    )
    join_string = parse_join_string(created.join_string)
    join_string = join_string._replace(masters=masters or join_string.masters)
    make_private(session.out)
    session.print_line(join_string.text())
    if session.out.isatty():
        within = f" within {human_duration(ttl)}" if ttl else ""
        session.warn(f"\nOn the new machine, run{within}: sudo orchestra install --join STRING")
        if all(map(is_loopback, join_string.masters)):
            session.warn(
                "Only this machine reaches the master: for others, start it with --listen 0.0.0.0:7070"
            )
        else:
            session.warn(
                "If a firewall is in the way, `sudo orchestra install` on a master names the ports to open."
            )
    return 0


async def _list_credentials(session: Session, types: Sequence[int]) -> list[tuple[Credential, str, str]]:
    """Returns the credentials of these types, oldest first, each with its texts for EXPIRES and AGE."""
    session.reject_arguments()
    listed = await session.client.list_credentials(with_provider_users=Credential.PROVIDER_USER in types)
    credentials = [each for each in listed if each.type in types]
    now = session.now_ns() // NS_PER_SECOND
    rows = []
    for each in sorted(credentials, key=lambda each: (each.created_seconds, each.name)):
        if not each.expires_seconds:
            expires = "never"
        elif each.expires_seconds > now:
            expires = f"in {human_duration(each.expires_seconds - now)}"
        else:
            expires = "expired"
        rows.append((each, expires, human_duration(now - each.created_seconds)))
    return rows


def _print_table(session: Session, plural: str, header: str, rows: Sequence[Sequence[str]]) -> int:
    if rows:
        session.write(plain_table(header.split(), rows, headers=not session.options.no_headers))
    else:
        session.warn(f"No {plural} found")
    return 0


async def _list_tokens(session: Session) -> int:
    rows = [
        [
            each.id,
            _ROLE_BY_TOKEN_TYPE[each.type],
            # How many machines have joined with the token, and how many may.
            f"{each.uses}/{each.uses_max or 'any'}",
            expires,
            age,
            each.name,
        ]
        for each, expires, age in await _list_credentials(session, tuple(_ROLE_BY_TOKEN_TYPE))
    ]
    return _print_table(session, "join tokens", "ID ROLE USES EXPIRES AGE DESCRIPTION", rows)


async def _list_users(session: Session) -> int:
    listed = await _list_credentials(session, (Credential.USER, Credential.PROVIDER_USER))
    rows = []
    for each, expires, age in listed:
        if each.type == Credential.USER:
            state = "expired" if expires == "expired" else "active"
            rows.append([each.name, ",".join(each.groups) or "<none>", expires, age, state])
        else:
            state = "revoked" if each.provider_user.revocation.is_in_force else "active"
            rows.append([_shown_name(each), "<provider>", "<provider>", age, state])
    if all(each.type == Credential.USER for each, _, _ in listed):
        return _print_table(session, "users", "NAME GROUPS EXPIRES AGE", [row[:-1] for row in rows])
    return _print_table(session, "users", "NAME GROUPS EXPIRES AGE STATUS", rows)


async def _create_user(session: Session) -> int:
    from orchestra.security.pki.keys import new_key, public_key_of
    from orchestra.store.persistence.disk import SystemDisk, replace_file

    options = session.options
    name = session.single_argument("NAME")
    masters = _master_addresses(session)
    ttl = _ttl_seconds(session)
    folder = Path(options.certificate_dir) if options.certificate_dir else None
    if folder is not None:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if (folder / "client.key").exists():
            raise OrchestraError(f"{folder}: has a client.key already: name another --certificate-dir")
    key = new_key()
    # Every user gets a bearer token. If a public key is sent, the user also gets a client certificate.
    created = await session.client.create_user(
        name, options.groups, ttl_seconds=ttl, public_key=public_key_of(key) if folder else b""
    )
    # The response has the CA certificates even if it has no client certificate.
    authorities = created.certificate.authorities
    context = Context(
        server=",".join(masters or created.masters),
        namespace=options.namespace,
        authorities=authorities,
        token=created.token,
    )
    # The configuration is only printed, so it has no path.
    make_private(session.out)
    session.write(config_text(Config(path="", current=name, contexts={name: context})))
    if folder is not None:
        for file, data in (
            ("ca.crt", authorities),
            ("client.crt", created.certificate.certificate),
            ("client.key", key),
        ):
            replace_file(SystemDisk(), folder / file, data)
    if session.err.isatty():
        session.warn(
            f"Give this file to {name}, who runs: orchestra config import FILE\n"
            f"To grant rights: orchestra create rolebinding {name} --clusterrole=edit --user={name}"
        )
    return 0


async def _revoke(subject_type: Any, session: Session) -> int:
    """Revokes the credentials of the named nodes, masters, users or tokens.

    `subject_type` is "token" or "user" for `token revoke` and `user revoke`. It is "" for `orchestra revoke`,
    whose arguments include the type, as TYPE/NAME or as TYPE NAME...
    """
    words = session.arguments
    if subject_type and not words:
        raise UsageError(f"name the {subject_type} to revoke: see `orchestra {subject_type} list`")
    if not subject_type:
        if len(words) == 1:
            words = words[0].split("/", 1)
        subject_type, *words = words or [""]
        subject_type = subject_type.lower().removesuffix("s")
    if subject_type not in _REVOCABLE_TYPES or not words or not all(words):
        raise UsageError("name what to revoke: node/NAME, master/NAME, user/NAME or token/ID")
    if subject_type != "user" and getattr(session.options, "force", False):
        raise UsageError("--force is only for users")
    for name in words:
        if subject_type == "token":
            # The user may paste a join string, a whole token, or a token's ID (its public part).
            name = token_id(parse_join_string(name).token if is_join_string(name) else name) or name
        revocation = await _revocation(session, subject_type, name)
        session.print_line(f"{subject_type}/{name} revoked")
        for line in (*_removal_lines(subject_type, name, revocation), *notes(subject_type, name, revocation)):
            session.print_line(line)
    return 0


async def _revocation(
    session: Session, holder: Literal["token", "user", "node", "master"], name: str
) -> Revocation:
    client = session.client
    force = holder == "user" and session.options.force
    try:
        return await client.revoke_access(holder, name, force=force)
    except NotFound as error:
        if holder == "user" and (await client.security_status()).has_sign_in:
            raise OrchestraError(
                f"{error.message}. To refuse a provider's user whom the cluster has not seen, add --force"
            ) from None
        raise


async def _admit_users(session: Session) -> int:
    if not session.arguments:
        raise UsageError("name the user to admit: see `orchestra user list`")
    for name in session.arguments:
        records = await session.client.admit_user(name)
        for record in records:
            session.print_line(f"user/{_shown_name(record)} admitted")
    for line in _admission_notes():
        session.print_line(line)
    return 0


_MASTER = Flag(
    "master",
    "The addresses at which the new machine or user reaches the masters (HOST:PORT,...; default: those "
    "that the masters advertise).",
    type="list",
)
_FORCE = Flag(
    "force", "Refuse a sign-in provider's user even if the cluster has not seen that name.", type="bool"
)
_TOKEN_FLAGS = (
    Flag("ttl", "How long the token is valid. 0 means no expiry.", type="duration", default=86400.0),
    Flag("uses", "How many machines can join with the token. 0 means any number.", type="int"),
    Flag("role", "The role in which machines join.", default="agent", choices=("agent", "master")),
    Flag(
        "description",
        "A note on the token's purpose, which `orchestra token list` shows. With --uses 1, a master's name "
        "here lets a node take that name.",
    ),
    _MASTER,
)
_USER_FLAGS = (
    Flag("groups", "The user's groups. Members of system:masters may do everything.", type="list"),
    Flag("ttl", "How long the credentials are valid. 0 means no expiry.", type="duration"),
    Flag("certificate-dir", "Also write ca.crt, client.crt and client.key, for TLS clients, to this folder."),
    _MASTER,
)

COMMANDS = (
    Command(
        "token", "Create, list and revoke the tokens with which machines join.", "SUBCOMMAND [options]",
        examples="""
        # Prints the string for `orchestra install --join` or `orchestra agent --join`
        orchestra token create
        """,
        commands=(
            Command("token create", "Print a new join string. It is shown only once.", "[options]",
                    _TOKEN_FLAGS, "orchestra token create --role master --uses 1 --ttl 1h", _create_token),
            Command("token list", "List the join tokens.", "[options]", (NO_HEADERS,),
                    "orchestra token list", _list_tokens),
            Command("token revoke", "Revoke join tokens. Machines that have joined stay.", "ID...", (),
                    "orchestra token revoke k3vq7x2a", partial(_revoke, "token")),
        ),
    ),
    Command(
        "user", "Create, list, revoke and admit people.", "SUBCOMMAND [options]",
        examples="""
        # Prints a file that the person passes to `orchestra config import`
        orchestra user create ada --groups dev
        orchestra create rolebinding dev --clusterrole=edit --group=dev
        """,
        commands=(
            Command("user create", "Print a configuration file with new credentials. It is shown only once.",
                    "NAME [options]", _USER_FLAGS, "orchestra user create ada --groups dev", _create_user),
            Command("user list", "List the users, and those who have signed in through a provider.",
                    "[options]", (NO_HEADERS,), "orchestra user list", _list_users),
            Command("user revoke",
                    "End users' credentials, sessions, VPN clients and open requests. A sign-in provider's "
                    "user is refused until `user admit`.",
                    "NAME... [options]", (_FORCE,), "orchestra user revoke ada", partial(_revoke, "user")),
            Command("user admit", "Let revoked users of a sign-in provider sign in again.", "NAME...", (),
                    "orchestra user admit ada@example.com", _admit_users),
        ),
    ),
    Command(
        "revoke", "Immediately revoke the access of a lost or stolen machine, a user, or a join token.",
        "(node/NAME | master/NAME | user/NAME | token/ID)", (_FORCE,),
        """
        # A node: its pods move to other nodes, and the token with which it joined is revoked too
        orchestra revoke node/pi-garden
        # A master: it is removed from the cluster, and the cluster's keys are replaced
        orchestra revoke master/m3
        """,
        partial(_revoke, ""),
    ),
)  # fmt: skip


def _shown_name(user: Credential) -> str:
    """Returns a user's name for a terminal. A provider's user may have chosen one with control characters."""
    return user.name if user.name.isprintable() else ascii(user.name)


def _removal_lines(holder: str, name: str, revocation: Revocation) -> Iterator[str]:
    """Yields a line for each thing that was revoked together with the holder."""
    for each in revocation.credentials:
        if each.type in (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN) and holder != "token":
            yield f"token/{each.id} revoked"
        elif each.type == Credential.NODE and holder == "master":
            yield f"node/{each.name} revoked"
        elif each.type == Credential.PROVIDER_USER and each.name != name:
            yield f"user/{_shown_name(each)} revoked: it is another name of the same account"
        elif each.type == Credential.VPN_CLIENT:
            # The ID is vpn-client/NAME/OWNER.
            yield f"vpnclient/{each.id.split('/')[1]} removed"


def notes(holder: str, name: str, revocation: Revocation) -> Iterator[str]:
    """Yields sentences about the effects of a revocation, and about its limits."""
    if holder == "user":
        yield from _user_notes(name, revocation)
    elif holder == "master":
        yield from _master_notes(revocation)
    elif holder == "node":
        yield (
            "If that machine was stolen, replace the Secrets of its pods, and the TLS keys of the Ingresses "
            "and Gateways that its proxy served."
        )
    if revocation.vpn_gateway and holder == "user":
        yield f"The VPN's gateway {revocation.vpn_gateway} accepts these clients until it connects again."
    elif revocation.vpn_gateway:
        yield (
            "That machine has the key of the VPN's gateway, which the clients trust. Choose another with "
            "`orchestra vpn gateway --node NAME`, and add the clients again."
        )
    if revocation.replaced_session_keys:
        yield _APPLICATION_SESSIONS
    if nodes := revocation.unready_nodes:
        more = f" and {len(nodes) - _NODES_SHOWN_MAX} more" if len(nodes) > _NODES_SHOWN_MAX else ""
        yield (
            "A proxy on these nodes accepts the earlier sessions until its agent connects again: "
            f"{', '.join(nodes[:_NODES_SHOWN_MAX])}{more}."
        )


def _user_notes(name: str, revocation: Revocation) -> Iterator[str]:
    records = [each for each in revocation.credentials if each.type == Credential.PROVIDER_USER]
    if not records:
        if revocation.has_sign_in:
            yield (
                "The cluster has seen no sign-in under this name, and would still accept one. To refuse it: "
                f"orchestra user revoke --force {shlex.quote(name)}"
            )
        return
    if not records[0].provider_user.seen_seconds:
        yield "The cluster has recorded no token with this name, so check its spelling, prefix and case."
    yield (
        "The user's ID tokens, refresh tokens, dashboard sessions and open requests have ended, and so have "
        "the tokens from the user's `create token`. Nodes' kubelet ports follow within two minutes."
    )
    yield (
        "What the user has created stays, such as pods and role bindings. Change the Secrets that the user "
        "could read."
    )
    yield f"Each sign-in is refused until you run: orchestra user admit {shlex.quote(name)}"
    yield "Before that, end the user's sessions at the provider, and change the password there."


def _master_notes(revocation: Revocation) -> Iterator[str]:
    yield (
        "The certificate authority and the key for Secrets are replaced. Users must run "
        "`orchestra config refresh`. That machine has a copy of every Secret, so change their values."
    )
    yield (
        "These are not replaced: the backups' password and credentials, the Secrets orchestra-home-authority "
        "and orchestra-acme-account in kube-system, and users' credentials on that disk "
        "(`orchestra user list`)."
    )
    if revocation.has_sign_in:
        yield (
            "At the sign-in provider, end all sessions and change the client secret. Then run "
            "`orchestra sign-in enable` again."
        )


def _admission_notes() -> Iterator[str]:
    """Yields sentences about what stays revoked when a user is admitted again."""
    yield (
        "The user has to sign out at the provider, and sign in again. Earlier ID tokens, sessions, VPN "
        "clients and refresh tokens of `orchestra login` stay revoked."
    )
    yield (
        "Unless the provider sends the time of authentication (auth_time), a browser or a kubelogin that is "
        "still signed in there gets in again. So end the user's sessions at the provider, if you have not."
    )
