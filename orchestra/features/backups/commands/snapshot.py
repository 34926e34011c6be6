"""The flags and the help texts of `orchestra snapshot`, whose subcommands `snapshot_commands.py` implements.

It resembles `etcdctl snapshot`. A backup is one file with a snapshot of the store, and optionally the images
of the cluster registry and the data of persistent volumes. The Secrets in it are encrypted, and the
encryption keys are saved in a separate file.
"""

from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.features.backups.commands import snapshot_commands
from orchestra.features.backups.commands.backup_flags import (
    CHOICE_FLAGS,
    MISSING_IMAGES_FLAG,
    PASSWORD_FLAG,
    S3_FLAGS,
    SERIES_FLAG,
    TARGET_FLAGS,
)

_OUTPUT = Flag("output", "The output format: json or yaml.", "o")
_KEY_FILE = Flag("key-file", "The file with the cluster's keys, which open the backup (default: FILE.keys).")
_RESTORE_DATA_FLAGS = (
    *CHOICE_FLAGS,
    PASSWORD_FLAG,
    _KEY_FILE,
    *TARGET_FLAGS,
    Flag("timeout", "How long to wait for each volume. 0 means no limit.", type="duration"),
    *S3_FLAGS,
)

COMMANDS = (
    Command(
        "snapshot",
        "Back up the cluster to a file, verify such a file, and restore a new cluster from it.",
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
                "snapshot dump",
                "Print the saved output of a workload's dump command. It needs no cluster.",
                "FILE|FOLDER|s3://... NAME [--at=TIME]",
                (*CHOICE_FLAGS, PASSWORD_FLAG, _KEY_FILE, *S3_FLAGS),
                "orchestra snapshot dump /mnt/backups db -n shop --password-file password >db.sql",
                snapshot_commands.dump,
            ),
            Command(
                "snapshot keys",
                "Save the encryption keys that a restore needs, unless scheduled backups have a password.",
                "FILE",
                (),
                "orchestra snapshot keys cluster.keys",
                snapshot_commands.export_keys,
            ),
            Command(
                "snapshot list",
                "List the scheduled backups in a folder or a bucket. It needs no cluster.",
                "FOLDER|s3://BUCKET/FOLDER",
                (
                    Flag(
                        "volumes",
                        "List the claims whose data each backup has. This downloads each backup's file.",
                        type="bool",
                    ),
                    SERIES_FLAG,
                    *S3_FLAGS,
                    NO_HEADERS,
                    _OUTPUT,
                ),
                "orchestra snapshot list /mnt/backups",
                snapshot_commands.list_scheduled,
            ),
            Command(
                "snapshot restore",
                "Create a new cluster's data directory from a backup, or from the newest backup in a folder.",
                "FILE|FOLDER|s3://... --data-dir=DIR [--name=NAME] [--initial-cluster=m1=HOST:PORT,...]",
                (
                    Flag("data-dir", "The directory to create, for `orchestra master --data-dir`."),
                    Flag(
                        "initial-cluster",
                        "All masters of the new cluster with peer addresses (m1=HOST:PORT,...; default: "
                        "one master). Restore the same file with the same list for each of them.",
                        type="list",
                    ),
                    Flag(
                        "initial-cluster-token",
                        "With --initial-cluster: any text, from which the new cluster's ID is derived "
                        "(default: the backup's hash). Give all its masters the same text.",
                    ),
                    Flag("name", "The master's name.", default="m1"),
                    *CHOICE_FLAGS,
                    PASSWORD_FLAG,
                    _KEY_FILE,
                    Flag(
                        "no-keys",
                        "Restore without the keys, which leaves out Secrets and credentials.",
                        type="bool",
                    ),
                    MISSING_IMAGES_FLAG,
                    *S3_FLAGS,
                    NO_HEADERS,
                    _OUTPUT,
                ),
                "orchestra snapshot restore backup.snapshot --data-dir ./restored",
                snapshot_commands.restore,
            ),
            Command(
                "snapshot restore-namespace",
                "Restore one namespace with its objects and the data of its claims, into a running cluster.",
                "FILE|FOLDER|s3://... NAMESPACE [--at=TIME] [--to-namespace=NAME]",
                (
                    Flag(
                        "overwrite",
                        "Also replace the objects that exist, and the data of their claims. That data is "
                        "kept as a snapshot.",
                        type="bool",
                    ),
                    *_RESTORE_DATA_FLAGS,
                ),
                "orchestra snapshot restore-namespace /mnt/backups shop --at 24h --password-file password",
                snapshot_commands.restore_one_namespace,
            ),
            Command(
                "snapshot restore-volumes",
                "Replace the data of the named claims and host paths with that in a backup, and create "
                "those that are missing. Without names, restore all whose data is lost.",
                "FILE|FOLDER|s3://... [CLAIM|PATH...] [--at=TIME] [--to=NODE]",
                _RESTORE_DATA_FLAGS,
                "orchestra snapshot restore-volumes backup.snapshot",
                snapshot_commands.restore_volume_data,
            ),
            Command(
                "snapshot save",
                "Save the store and the images of a running cluster, or of a stopped master, to a file.",
                "FILE [--volumes] [--data-dir=DIR]",
                (
                    Flag(
                        "data-dir",
                        "Read the data directory of a stopped master, without changing it. Use this after "
                        "the majority of the masters is lost permanently.",
                    ),
                    _KEY_FILE,
                    Flag(
                        "no-keys",
                        "Write no key file, because you have saved the current keys already.",
                        type="bool",
                    ),
                    Flag("no-images", "Leave out the images that were pushed to the masters.", type="bool"),
                    Flag(
                        "volumes",
                        "Also save the data that `backup enable --dry-run` lists. Pods pause briefly.",
                        type="bool",
                    ),
                    NO_HEADERS,
                    _OUTPUT,
                ),
                """
                    orchestra snapshot save backup.snapshot
                    # After the loss of two of three masters: save the third one's store, including Raft log
                    # entries that may be uncommitted. If you save the stores of several masters, restore the
                    # file with the highest Raft term, and if terms are equal, the highest Raft index.
                    orchestra snapshot save backup.snapshot --data-dir /var/lib/orchestra
                    """,
                snapshot_commands.save,
            ),
            Command(
                "snapshot status",
                "Verify a backup, and print its size and the store's revision at the time of the backup.",
                "FILE|FOLDER|s3://...",
                (*CHOICE_FLAGS, PASSWORD_FLAG, _KEY_FILE, *S3_FLAGS, NO_HEADERS, _OUTPUT),
                "orchestra snapshot status backup.snapshot -o json",
                snapshot_commands.status,
            ),
        ),
    ),
)
