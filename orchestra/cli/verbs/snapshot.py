"""`orchestra snapshot` saves a cluster to a file, and restores a new one from it.

This module has only the flags and the help of its subcommands.
"""

from orchestra.cli.command import Command
from orchestra.cli.daemons.backup_flags import S3_FLAGS
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.verbs import snapshot_commands as do

_OUTPUT = Flag("output", "json or yaml.", "o")
_KEY_FILE = Flag("key-file", "The file with the keys of the backup's Secrets (default: FILE.keys).")

COMMANDS = (
    Command(
        "snapshot",
        "Save the store to a file, check such a file, and restore a new cluster from it.",
        "SUBCOMMAND [options]",
        examples="""
        # Save the whole state of the cluster
        orchestra snapshot save backup.snapshot
        # Start a new cluster with this state
        orchestra snapshot restore backup.snapshot --data-dir /var/lib/orchestra
        orchestra master --data-dir /var/lib/orchestra
        """,
        commands=(
            Command(
                "snapshot keys",
                "Save the keys that a restore needs. Scheduled backups never hold them.",
                "FILE",
                (),
                "orchestra snapshot keys cluster.keys",
                do.export_keys,
            ),
            Command(
                "snapshot list",
                "List the scheduled backups in a folder or a bucket. It needs no cluster.",
                "FOLDER|s3://BUCKET/FOLDER",
                (*S3_FLAGS, NO_HEADERS, _OUTPUT),
                "orchestra snapshot list /mnt/backups",
                do.list_stored,
            ),
            Command(
                "snapshot restore",
                "Create the data directory of a new cluster from a backup, or from a folder's newest.",
                "FILE|FOLDER|s3://... --data-dir=DIR [--name=NAME] [--initial-cluster=m1=HOST:PORT,...]",
                (
                    Flag("data-dir", "The directory to create, for `orchestra master --data-dir`."),
                    Flag(
                        "initial-cluster",
                        "All masters of the new cluster with peer addresses (m1=HOST:PORT,...; default: "
                        "one master). Restore the same file with the same list for each of them.",
                        shape="list",
                    ),
                    Flag(
                        "initial-cluster-token",
                        "A token that differs between clusters with the same file and list.",
                    ),
                    Flag("name", "The master's name.", default="m1"),
                    _KEY_FILE,
                    Flag("no-keys", "The keys are lost: leave out Secrets and credentials.", shape="bool"),
                    *S3_FLAGS,
                    NO_HEADERS,
                    _OUTPUT,
                ),
                "orchestra snapshot restore backup.snapshot --data-dir ./restored",
                do.restore,
            ),
            Command(
                "snapshot restore-volumes",
                "Bring back from a backup the volumes whose data is lost, or replace those of some claims.",
                "FILE|FOLDER|s3://... [CLAIM...] [--to=NODE]",
                (
                    Flag(
                        "force",
                        "Also delete pods without a controller, which are not replaced.",
                        shape="bool",
                    ),
                    Flag("to", "The node that gets the data (default: the volume's own, if it exists)."),
                    Flag(
                        "timeout", "How long to wait for each volume; 0: without a limit.", shape="duration"
                    ),
                    *S3_FLAGS,
                ),
                "orchestra snapshot restore-volumes backup.snapshot",
                do.volumes,
            ),
            Command(
                "snapshot save",
                "Save the store and the images of a running cluster, or of a stopped master, to a file.",
                "FILE [--volumes] [--data-dir=DIR]",
                (
                    Flag(
                        "data-dir",
                        "The data directory of a stopped master. It is only read. For use after the majority "
                        "of masters is lost permanently.",
                    ),
                    _KEY_FILE,
                    Flag("no-keys", "Write no key file: one that is as new is kept elsewhere.", shape="bool"),
                    Flag("no-images", "Leave out the images that were pushed to the masters.", shape="bool"),
                    Flag(
                        "volumes",
                        "Also save the data of all volumes. Their pods pause briefly.",
                        shape="bool",
                    ),
                    NO_HEADERS,
                    _OUTPUT,
                ),
                """
                    orchestra snapshot save backup.snapshot
                    # After the loss of two of three masters: save the third one's store, with the entries
                    # that may not be committed. Of several such files, restore the one with the highest term,
                    # and of these the one with the highest index.
                    orchestra snapshot save backup.snapshot --data-dir /var/lib/orchestra
                    """,
                do.save,
            ),
            Command(
                "snapshot status",
                "Check a file, and print its revision and size.",
                "FILE|FOLDER|s3://...",
                (*S3_FLAGS, NO_HEADERS, _OUTPUT),
                "orchestra snapshot status backup.snapshot -o json",
                do.status,
            ),
        ),
    ),
)
