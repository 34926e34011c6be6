import os
import socket

import pytest

from orchestra.base.system import local_sockets


@pytest.mark.parametrize("find", [local_sockets._owner_from_netlink, local_sockets._owner_from_proc])
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_only_an_open_connection_has_an_owner(find, host):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = local_sockets._ip_and_port(listener.getsockname())
        with socket.create_connection((host, server[1])) as client:
            own = local_sockets._ip_and_port(client.getsockname())
            assert find(own, server) == (os.geteuid(), os.fstat(client.fileno()).st_ino)
        assert find(own, server) is None
        assert find(server, (own[0], 1)) is None
