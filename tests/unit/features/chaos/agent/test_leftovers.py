"""What a daemon finds of earlier faults, and which ports faults spare."""

from orchestra.pb.faults_v1_holders_pb2 import Daemon, HeldFault, Order
from orchestra_agent.features.chaos.effects import end_faults
from orchestra_agent.features.chaos.packets import ssh_ports
from orchestra_agent.features.chaos.records import RecordFile


def test_a_record_is_taken_over_only_from_a_holder_that_is_gone(tmp_path):
    record = RecordFile.create(tmp_path, HeldFault(order=Order(id="a")))
    record.append(HeldFault(signals_pods=True))
    assert RecordFile.take_over(record.path) is None
    record.close()
    taken = RecordFile.take_over(record.path)
    assert taken.read() == HeldFault(order=Order(id="a"), signals_pods=True)
    taken.close()


def test_records_of_an_earlier_boot_and_damaged_ones_undo_nothing(tmp_path):
    freezer_file = tmp_path / "cgroup.freeze"
    freezer_file.write_text("1")
    held = HeldFault(order=Order(id="a"), daemon=Daemon(boot_id="earlier"), freezer_file=str(freezer_file))
    RecordFile.create(tmp_path, held).close()
    (tmp_path / "faults" / "b").write_bytes(b"\xff")
    end_faults(tmp_path)
    assert freezer_file.read_text() == "1"


def test_the_ports_of_ssh():
    text = "#Port 1\nport 2222\nListenAddress 10.0.0.1:2200\nListenAddress fd00::1\nListenAddress [::1]:23"
    assert ssh_ports(text) == {22, 23, 2200, 2222}
