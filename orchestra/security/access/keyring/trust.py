"""Reads and changes the cluster's Trust record and keyring in place, without I/O.

The masters of a new cluster need TLS between them before they can store a first authority. So they are all
started with the same token, from which each derives the same temporary "founding" authority.

`orchestra cluster secure` takes a running cluster through the values of `trust.stage`, and each master
confirms the stage that it has reached.

Each master registers a public key in the record, and any master that has the keyring encrypts ("wraps") it
for the others. Masters that store everything in an external etcd may have no disk, and would lose their
private keys at a restart. For such a cluster, the record holds the keyring unencrypted, in `clear_keyring`.

A parameter `members` has the names of the masters in the Raft group. With an external etcd there is no such
group, and it is empty.
"""

import os
from collections.abc import Collection
from typing import Final

from orchestra.base.errors import PreconditionFailed
from orchestra.objects.copying import copy_of
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.pki.certificates import authority_certificate
from orchestra.security.pki.encryption import KEY_BYTES
from orchestra.security.pki.keys import key_id, new_key, public_key_of, wrap

# The record keeps this many authorities. Each adds a cross-certificate, signed by its predecessor, to every
# TLS handshake, so that a machine that knows only an older authority can verify the newer ones. A machine
# that has missed too many rotations for this chain must join again.
AUTHORITIES_MAX: Final = 16
SECRET_KEYS_MAX: Final = 1024
# How many names of removed masters the record keeps in `former`. A removed master still knows the cluster's
# keys, so an administrator can later "revoke" it by name, which replaces the authority and the Secrets' key.
_FORMER_MAX: Final = 64
# Each master lists this name among its hosts. Without it, a master of 0.7.0 would report that the other one
# accepts revoked users' ID tokens.
ENFORCES_USER_REVOCATION: Final = "user-revocation.invalid"


def trusted_authorities(trust: pb.Trust) -> list[pb.Authority]:
    """Returns the authorities that agents and clients trust."""
    return [each for each in trust.authorities if not each.retired and not each.founding]


def authorities_version(trust: pb.Trust) -> str:
    """Returns a string that changes whenever the result of `trusted_authorities` does."""
    return ",".join(each.id[:8] for each in trusted_authorities(trust))


def add_authority(trust: pb.Trust, keyring: pb.Keyring, now_seconds: int, founding_key: bytes = b"") -> None:
    """Adds an authority, which signs from now on. The previous authority cross-signs it.

    With `founding_key`, it is a founding authority with that private key.
    """
    key = founding_key or new_key()
    public_key = public_key_of(key)
    authority = pb.Authority(
        id=key_id(public_key),
        # The certificate is self-signed.
        certificate=authority_certificate(public_key, key),
        founding=bool(founding_key),
        created_seconds=now_seconds,
    )
    previous_key = keyring.authority_keys.get(trust.authorities[-1].id) if trust.authorities else None
    if previous_key:
        authority.cross_certificate = authority_certificate(public_key, previous_key)
    trust.authorities.append(authority)
    del trust.authorities[:-AUTHORITIES_MAX]
    keyring.authority_keys[authority.id] = key
    if not founding_key:
        keyring.token_keys[authority.id] = new_key()


def _drop_removed_masters(trust: pb.Trust, members: Collection[str]) -> None:
    """Removes the masters that are no longer members, so that they get no new keys."""
    for name in sorted(set(trust.masters) - set(members or trust.masters)):
        drop_master(trust, name)


def drop_master(trust: pb.Trust, name: str) -> None:
    """Moves a master to `trust.former`."""
    del trust.masters[name]
    trust.former.append(name)
    del trust.former[:-_FORMER_MAX]


def export_keyring(trust: pb.Trust, keyring: pb.Keyring) -> pb.Keyring:
    """Returns a copy of the keyring that includes the list of authorities, for a backup's key file."""
    copy: pb.Keyring = copy_of(keyring)
    if trust.authorities:
        del copy.authorities[:]
        copy.authorities.extend(trust.authorities)
    return copy


def retire_authorities(trust: pb.Trust, members: Collection[str] = ()) -> None:
    """Stops trusting all authorities but the newest, and drops removed masters' keys from the record."""
    _drop_removed_masters(trust, members)
    for authority in trust.authorities[:-1]:
        authority.retired = True


def add_secret_key(keyring: pb.Keyring) -> None:
    """Adds a random key for encrypting Secrets. Raises: PreconditionFailed if the keyring is full."""
    if len(keyring.secret_keys) >= SECRET_KEYS_MAX:
        raise PreconditionFailed(
            f"the cluster has had {SECRET_KEYS_MAX} keys for Secrets, which is the limit"
        )
    keyring.secret_keys.append(os.urandom(KEY_BYTES))


def publish_keyring(trust: pb.Trust, keyring: pb.Keyring, members: Collection[str]) -> None:
    """Gives a changed keyring a new version, and encrypts it for all masters."""
    keyring.version = trust.keyring_version = keyring.version + 1
    _drop_removed_masters(trust, members)
    for master in trust.masters.values():
        master.wrapped_keyring = b""
    if trust.HasField("clear_keyring"):
        trust.clear_keyring.CopyFrom(keyring)
    wrap_for_masters(trust, keyring)


def wrap_for_masters(trust: pb.Trust, keyring: pb.Keyring) -> None:
    """Encrypts the keyring for each master that lacks it."""
    for master in trust.masters.values():
        if not master.wrapped_keyring:
            master.wrapped_keyring = wrap(keyring.SerializeToString(), master.public_key)


def register_master(trust: pb.Trust, name: str, public_key: bytes) -> None:
    """Records a master's public key. A different key replaces the master's whole entry."""
    if trust.masters[name].public_key != public_key:
        trust.masters[name].CopyFrom(pb.Master(public_key=public_key))


def distribute_keys(trust: pb.Trust, keyring: pb.Keyring, members: Collection[str], now_seconds: int) -> None:
    """Creates the first keyring, or passes `keyring`, this master's own, on to the masters that lack it.

    It retires the founding authority once all initial masters have the keyring.
    """
    if not trust.keyring_version:
        # Wait until a majority has registered. Then every later majority includes a master with the keys.
        if len(trust.masters) > len(members) // 2:
            add_authority(trust, keyring, now_seconds)
            add_secret_key(keyring)
            publish_keyring(trust, keyring, members)
        return
    # Only a master that has the newest keyring may pass it on.
    if keyring.version >= trust.keyring_version:
        wrap_for_masters(trust, keyring)
    # `awaited` has the masters of the initial cluster that do not have the keyring yet.
    trust.awaited[:] = [
        name
        for name in trust.awaited
        if name in members and not (name in trust.masters and trust.masters[name].keyring_version)
    ]
    if not trust.awaited and trust.authorities[0].founding:
        trust.authorities[0].retired = True


def masters_behind(trust: pb.Trust, members: Collection[str]) -> list[str]:
    """Returns the masters that have not yet applied the stage, the newest keyring or `trust.encrypted`.

    Callers take an empty list to mean that every master has confirmed. So if `members` and the record are
    both empty, the result is ["all"], where "all" is a dummy name.
    """
    current = {
        name
        for name, master in trust.masters.items()
        if master.stage == trust.stage
        and master.keyring_version >= max(trust.keyring_version, 1)
        # `trust.encrypted` lists the resources to encrypt besides Secrets, and only grows. `master.encrypted`
        # is how many of them the master has put into effect.
        and master.encrypted >= len(trust.encrypted)
    }
    return sorted(set(members or trust.masters or ("all",)) - current)
