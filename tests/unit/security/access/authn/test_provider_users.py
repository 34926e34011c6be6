"""The records of providers' users: their limit, and revocations that race with other writes."""

import pytest

from orchestra.base.errors import PreconditionFailed
from orchestra.features.dashboard.api.provider_sessions import ProviderSessions
from orchestra.features.vpn.control.records import VpnRecords
from orchestra.pb import vpn_v1_pb2 as vpn
from orchestra.security.access.authn import provider_users
from orchestra.security.access.authn.provider_users import ProviderLogin, ProviderUsers, Revoked, StampedToken
from orchestra.security.access.authn.user_revocation import revoke_user
from orchestra.security.auth.model import User
from tests.unit.features.vpn.test_vpn_records import GATEWAY, Person, add, cache, clock

__all__ = ["cache", "clock"]


async def test_a_revoked_user_keeps_no_vpn_client_and_gets_no_client_or_session(cache):
    records = VpnRecords(cache)
    # An earlier release has stored the client, but no record of the user.
    await add(cache, Person("kim"))
    owner = records.owner_for(Person("kim"), vpn.Ownership(), is_admin=False)
    await revoke_user(cache, "kim", has_provider=True, force=False)
    assert records.clients() == []
    with pytest.raises(PreconditionFailed, match="is revoked"):
        await records.add(vpn.Client(name="late", public_key=b"late"), owner, GATEWAY)
    with pytest.raises(PreconditionFailed, match="is revoked"):
        await ProviderSessions(cache).create(User("kim"), b"")


async def test_without_a_provider_the_owner_of_a_revoked_vpn_client_can_get_another(cache):
    admin = Person("admin")
    await add(cache, admin, "lost", is_admin=True, owner="kim")
    await revoke_user(cache, "kim", has_provider=False, force=False)
    await add(cache, admin, "new", is_admin=True, owner="kim")
    assert [each.name for each in VpnRecords(cache).clients()] == ["new"]


async def test_new_users_displace_the_oldest_record_but_no_revocation(cache, clock, monkeypatch):
    monkeypatch.setattr(provider_users, "USERS_MAX", 2)
    users = ProviderUsers(cache)
    rechecks = []
    cache.on_removal = lambda: rechecks.append("all nodes")
    await revoke_user(cache, "thief", has_provider=True, force=True)
    with pytest.raises(Revoked):
        users.accept(ProviderLogin("thief", "stolen"))
    for name in "abc":
        clock.seconds += 1
        users.accept(ProviderLogin(name, name))
        await users.flush()
    assert sorted(each.name for each in provider_users.records(cache)) == ["b", "c", "thief"]
    assert rechecks == []
    with pytest.raises(Revoked):
        users.accept(ProviderLogin("renamed", "stolen"))

    revision = cache.revision
    users.accept(ProviderLogin("c", "c"))
    await users.flush()
    assert cache.revision == revision


def test_a_refresh_token_without_a_stamp_has_the_form_of_earlier_releases():
    assert StampedToken("abc").encode() == b"abc"
    for token in (StampedToken("abc"), StampedToken("abc", 5)):
        assert StampedToken.decode(token.encode()) == token
