import contextlib
import ssl
from dataclasses import replace

import pytest

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.native.certificates import client_context, server_context
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.objects.aggregation import FRONT_PROXY_NAME
from orchestra.objects.copying import copy_of
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.keyring import trust as trusts
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.pki.front_proxy import front_proxy_authority
from orchestra.security.pki.keys import new_key, public_key_of

NAMES = ("m1", "m2", "m3")


def hear(trust, *masters):
    trust.version += 1
    for master in masters:
        master.adopt(copy_of(trust))


def arrive(trust, name, members=NAMES):
    master = MasterKeys(name, None, (), pb.MasterKeys())
    trusts.register_master(trust, name, master.public_key)
    trusts.distribute_keys(trust, pb.Keyring(), members, 0)
    hear(trust, master)
    return master


def shake_hands(client, server):
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client_context(client).wrap_bio(down, up, False, CLUSTER_TLS_NAME),
        server_context(server).wrap_bio(up, down, True),
    )
    for end in ends:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    for end in ends:
        end.do_handshake()


def test_keys_are_made_for_a_majority_and_never_again_for_a_removed_master():
    trust = pb.Trust(stage=pb.SECURE)
    first = arrive(trust, "m1")
    assert not trust.authorities
    second, third = arrive(trust, "m2"), arrive(trust, "m3")
    hear(trust, first)
    assert [each.has_keyring for each in (first, second, third)] == [True, True, False]
    keyring = copy_of(first.keyring)
    trusts.add_secret_key(keyring)
    trusts.publish_keyring(trust, keyring, ("m1", "m3"))
    hear(trust, first, second, third)
    assert [len(each.keyring.secret_keys) for each in (first, second, third)] == [2, 1, 2]
    assert keyring.secret_keys[-1] not in trust.SerializeToString()


def test_a_node_that_has_missed_fifteen_authorities_still_connects():
    trust, key = pb.Trust(stage=pb.SECURE), new_key()
    master = arrive(trust, "m1", ["m1"])
    issued, keyring = master.certificate("system:node:n1", public_key_of(key)), copy_of(master.keyring)
    for _ in range(15):
        trusts.add_authority(trust, keyring, 0)
        trusts.retire_authorities(trust)
    trusts.publish_keyring(trust, keyring, ["m1"])
    hear(trust, master)
    assert master.certificate().authorities != issued.authorities
    shake_hands(
        Tls(issued.authorities, issued.certificate, key, server_name=CLUSTER_TLS_NAME), master.server_tls
    )


def test_a_user_named_like_the_cluster_cannot_pose_as_a_master():
    key = new_key()
    issued = arrive(pb.Trust(stage=pb.SECURE), "m1", ["m1"]).certificate(CLUSTER_TLS_NAME, public_key_of(key))
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(Tls(issued.authorities, server_name=CLUSTER_TLS_NAME), Tls(b"", issued.certificate, key))


def test_the_front_proxy_has_an_authority_of_its_own_which_follows_a_rotation():
    def is_taken(client, authorities) -> bool:
        own = replace(client, authorities=first.certificate().authorities, server_name=CLUSTER_TLS_NAME)
        try:
            shake_hands(own, replace(first.server_tls, authorities=authorities, requires_client=True))
        except ssl.SSLCertVerificationError:
            return False
        return True

    trust, key = pb.Trust(stage=pb.SECURE), new_key()
    first, second = arrive(trust, "m1"), arrive(trust, "m2")
    hear(trust, first)
    old, proxy = first.front_proxy_authorities(), second.front_proxy_client()
    front_proxy_authority.cache_clear()
    assert second.front_proxy_authorities() == old
    namesake = Tls(b"", first.certificate(FRONT_PROXY_NAME, public_key_of(key)).certificate, key)
    assert (is_taken(proxy, old), is_taken(namesake, old)) == (True, False)
    assert not is_taken(proxy, first.certificate().authorities)

    keyring = copy_of(first.keyring)
    trusts.add_authority(trust, keyring, 0)
    trusts.publish_keyring(trust, keyring, NAMES)
    hear(trust, first)
    both = first.front_proxy_authorities()
    assert is_taken(first.front_proxy_client(), old)
    trusts.retire_authorities(trust)
    hear(trust, first)
    assert is_taken(first.front_proxy_client(), both)
    assert not is_taken(proxy, first.front_proxy_authorities())
