from orchestra.hosts.local.addresses import api_addresses, free_port, reserve_block


def test_masters_whose_ports_would_pass_the_last_one_get_addresses_of_their_own():
    block = reserve_block()
    with block.lock:
        found = api_addresses(block, 3, 65_535, exact=False)
    assert found == {f"m{at}": f"{block.master_address(at)}:7070" for at in (1, 2, 3)}


def test_a_port_is_not_drawn_again_before_its_server_can_have_started():
    assert len({free_port() for _ in range(500)}) == 500
