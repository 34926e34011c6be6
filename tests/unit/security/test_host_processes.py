import pytest

from orchestra.base.system.host_processes import Process, is_host_process

HOST = Process(parent=1, depth=1, soft=b"unlimited", hard=b"unlimited")
AGENT = HOST._replace(soft=b"0")
SPAWNER = HOST._replace(soft=b"5000000")
POD = HOST._replace(soft=b"0", hard=b"5000000")
LIMITED = HOST._replace(soft=b"1000", hard=b"1000")


@pytest.mark.parametrize(
    ("peer", "ancestors", "own", "expected"),
    [
        pytest.param(HOST, [HOST], HOST, True, id="a command"),
        pytest.param(HOST, [AGENT, HOST], HOST, True, id="an agent's join"),
        pytest.param(LIMITED, [LIMITED, HOST], LIMITED, True, id="a machine with a limit"),
        pytest.param(AGENT, [HOST], HOST, False, id="an agent"),
        pytest.param(POD, [], HOST, False, id="a pod whose spawner has died"),
        pytest.param(POD, [], POD, False, id="a master in the same pod"),
        pytest.param(HOST, [POD], HOST, False, id="a pod's child without its tag"),
        pytest.param(HOST, [SPAWNER, HOST], HOST, False, id="a pod's daemon without its tag"),
        pytest.param(LIMITED, [SPAWNER], LIMITED, False, id="a pod with the master's limit"),
        pytest.param(LIMITED, [HOST], HOST, False, id="another limit than the master's"),
        pytest.param(HOST._replace(depth=2), [HOST], HOST, False, id="another container"),
    ],
)
def test_who_is_a_host_process(peer, ancestors, own, expected):
    assert is_host_process(peer, ancestors, own) is expected
