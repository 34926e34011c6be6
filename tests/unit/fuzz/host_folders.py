"""The fuzz target for the records of host folders, which tenants and nodes write."""

from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import folder_records

RECORDS = [
    b'{"node": "n1", "path": "/srv/db", "uses": ["pod db-0 /srv/db"], "directory": "5c/80.17", "file_count": 2, '
    b'"written": ["a7154d"], "is_closed": true, "missing": "is empty", "former_node": "n2", "epoch": 2}'
]


def records(data: bytes) -> None:
    """No text is an error, and a record that can be read can be used, and reads the same once written."""
    record = folder_records.decode(data.decode(errors="replace"))
    if record is not None:
        assert folder_records.decode(record.encode()) == record
        folder_records.why_missing(record, folder_records.Contents("5c/81.18", ("0",)))
        str(missing_data.of_folder("shop", record)).encode()
