"""The key files and the configuration that Orchestra writes for restic. Integration tests run restic on them."""

import json

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic.config import is_irreducible
from orchestra.features.backups.restic.keys import Key, Password, file_name, temporary_key
from orchestra.features.backups.restic.packs import Packs
from orchestra.pb.restic_v1_pb2 import RestResponse


def test_a_later_job_gives_a_new_repository_the_salt_that_it_has_derived_already():
    old, new = Key.random(), Key.random()
    first = Password("secret").key_file(old)
    job = Password("secret")
    assert job.open([b"damaged", temporary_key(new)[1], first]).secret == old.secret
    second = job.key_file(new)
    assert job.open([second]).secret == new.secret
    fields = json.loads(second)
    assert fields["salt"] == json.loads(first)["salt"]
    assert (fields["N"], fields["r"], fields["p"]) == (32768, 8, 12)


def test_a_cheap_key_file_is_no_model_for_new_ones():
    text, cheap = temporary_key(Key.random())
    password = Password(text)
    assert password.open([cheap])
    assert json.loads(password.key_file(Key.random()))["N"] == 32768


@pytest.mark.parametrize(
    "change",
    [
        {"N": 1 << 30},
        {"N": 1 << 20},
        {"p": 1 << 25},
        {"N": 3},
        {"r": 0},
        {"N": 2.0},
        {"salt": 1},
        {"kdf": ""},
    ],
)
def test_a_key_file_with_impossible_parameters_opens_nothing(change):
    text, content = temporary_key(Key.random())
    assert Password(text).open([json.dumps(json.loads(content) | change).encode()]) is None


def test_the_number_of_irreducible_polynomials_is_gauss_s():
    counts = [sum(map(is_irreducible, range(1 << degree, 2 << degree))) for degree in range(11)]
    assert counts == [0, 2, 1, 2, 3, 6, 9, 18, 30, 56, 99]


@pytest.mark.parametrize(
    "index",
    [
        b"{",
        b"[]",
        b"\2junk",
        b'{"packs": [{}]}',
        b'{"packs": [{"id": "00", "blobs": [{"length": -1, "offset": 0}]}]}',
    ],
)
def test_a_malformed_index_with_the_right_key_is_named(index):
    key = Key.random()
    name = file_name(stored := key.encrypt(index))
    files = {
        "/config": key.encrypt(b'{"version": 2, "id": "a"}'),
        "/index/": json.dumps([{"name": name}]).encode(),
        f"/index/{name}": stored,
    }
    with pytest.raises(OrchestraError, match=f"index/{name[:8]} of the restic repository is malformed"):
        Packs(lambda request: RestResponse(status=200, body=files[request.path]), key, None)
