"""Says what `orchestra revoke` has ended, and what is left to the administrator."""

import shlex
from collections.abc import Iterator
from typing import Final

from orchestra.pb.access_v1_pb2 import Revocation
from orchestra.pb.trust_v1_pb2 import Credential

_NODES_SHOWN_MAX: Final = 5
_APPLICATION_SESSIONS: Final = (
    "The session keys are replaced, so all users of protected applications sign in again. WebSockets that "
    "are open there stay open."
)


def shown_name(user: Credential) -> str:
    """Returns a user's name for a terminal. A provider's user may have chosen one with control characters."""
    return user.name if user.name.isprintable() else ascii(user.name)


def removal_lines(holder: str, name: str, revocation: Revocation) -> Iterator[str]:
    """Yields a line for each thing that was revoked together with the holder."""
    for each in revocation.credentials:
        if each.type in (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN) and holder != "token":
            yield f"token/{each.id} revoked"
        elif each.type == Credential.NODE and holder == "master":
            yield f"node/{each.name} revoked"
        elif each.type == Credential.PROVIDER_USER and each.name != name:
            yield f"user/{shown_name(each)} revoked: it is another name of the same account"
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


def admission_notes() -> Iterator[str]:
    """Yields sentences about what stays revoked when a user is admitted again."""
    yield (
        "The user has to sign out at the provider, and sign in again. Earlier ID tokens, sessions, VPN "
        "clients and refresh tokens of `orchestra login` stay revoked."
    )
    yield (
        "Unless the provider sends the time of authentication (auth_time), a browser or a kubelogin that is "
        "still signed in there gets in again. So end the user's sessions at the provider, if you have not."
    )
