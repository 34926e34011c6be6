"""Copies the .proto files of Orchestra's gRPC API into a folder, which is then protoc's include path."""

import argparse
import shutil
import sys
from pathlib import Path


def _proto_files() -> list[Path]:
    """A wheel has the files in orchestra/pb, and a checkout in protos/."""
    package = Path(__file__).resolve().parents[1] / "pb"
    return sorted(package.glob("*.proto")) or sorted(package.parents[1].glob("protos/orchestra/pb/*.proto"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the files go into its subfolder orchestra/pb")
    target = parser.parse_args().folder / "orchestra" / "pb"
    files = _proto_files()
    if not files:
        sys.exit("error: this installation has no .proto files: install Orchestra or its client with pip")
    try:
        target.mkdir(parents=True, exist_ok=True)
        for file in files:
            shutil.copyfile(file, target / file.name)
    except OSError as error:
        sys.exit(f"error: cannot copy the files to {target}: {error.strerror or error}")
    print(f"Copied {len(files)} .proto files to {target}")


if __name__ == "__main__":
    main()
