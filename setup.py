"""Generates orchestra/pb from protos/, fetches the dashboard's libraries, and lists the dependencies.

Everything else is in pyproject.toml. scripts/client_package builds the client-only distribution.
"""

import contextlib
import os
import shutil
import sys
from pathlib import Path
from platform import libc_ver

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

ROOT = Path(__file__).resolve().parent
sys.path.insert(0, str(ROOT / "scripts" / "generators"))


def fetch_page_libraries() -> None:
    """Fetches the dashboard's libraries, or warns that it will be missing."""
    from page_libraries import provide

    if warning := provide(ROOT):
        print(warning, file=sys.stderr)
        # pip and uv hide the output of a build that succeeds.
        if not sys.stderr.isatty():
            with contextlib.suppress(OSError):
                terminal = os.open("CONOUT$" if os.name == "nt" else "/dev/tty", os.O_WRONLY)
                with open(terminal, "w") as file:
                    print(f"\n{warning}", file=file)


class SdistWithLibraries(sdist):
    """sdist, with the dashboard's libraries."""

    def run(self) -> None:
        fetch_page_libraries()
        super().run()


class BuildWithMessages(build_py):
    """build_py, after protoc. It also packs the dashboard's libraries, the .proto files and the examples."""

    def run(self) -> None:
        from page_libraries import FOLDER
        from protoc import copy_protos, generate

        generate(ROOT)
        # scripts/setup fetches them itself, so that it can show a failure and retry without a build.
        if not (self.editable_mode and os.environ.get("ORCHESTRA_SETUP_ALONE")):
            fetch_page_libraries()
        # An earlier build may have left other versions.
        shutil.rmtree(Path(self.build_lib, FOLDER), ignore_errors=True)
        super().run()
        if not self.editable_mode:
            copy_protos(ROOT, Path(self.build_lib))
            # See orchestra/base/examples.py. An earlier build may have left examples that are gone.
            target = Path(self.build_lib, "orchestra", "examples")
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(ROOT / "examples", target, ignore=shutil.ignore_patterns("__pycache__", ".*"))


def dependencies() -> list[str]:
    """The packages that the installed programs import."""
    from protoc import runtime_requirements

    return [
        *runtime_requirements(),
        # Generated code imports none of these three, and not every release of grpcio comes with all of them.
        "grpcio-health-checking>=1.76,<2",
        "grpcio-reflection>=1.76,<2",
        "grpcio-status>=1.76,<2",
        # Without these stubs, a user's type checker accepts any field name on a message.
        "types-protobuf>=6",
        "pyyaml>=6,<7",
        # Only masters and agents use it, and Windows has none.
        "uvloop>=0.21,<1; sys_platform == 'linux'",
        "google-crc32c>=1.6,<2",
        "cryptography>=48",
        # Later releases have no wheel for Macs with Intel's processors, and compiling them takes Rust.
        "cryptography>=48,<49; sys_platform == 'darwin' and platform_machine == 'x86_64'",
        "joserfc>=1.6,<2",
        # Only masters use it. It would hold cryptography back on other systems, through pyOpenSSL.
        "acme>=5,<6; sys_platform == 'linux'",
        # Masters count Let's Encrypt's limits by it. It is pure Python under MPL 2.0, and contains the list.
        "publicsuffixlist>=1.1.2; sys_platform == 'linux'",
        # Masters answer DNS-01 challenges with these two, which are pure Python under the MIT licence.
        # The libraries that dns-lexicon adds are pure Python too, under MIT, BSD and Apache licences.
        "dns-lexicon>=3.25,<4; sys_platform == 'linux'",
        "aws-request-signer>=1.2,<2; sys_platform == 'linux'",
        # dns-lexicon uses it. This release has the environment variable that keeps it offline.
        "tldextract>=5.4,<6; sys_platform == 'linux'",
        # Masters send notifications with it. It and its libraries are pure Python under BSD and ISC licences.
        "apprise>=2.5,<3; sys_platform == 'linux'",
        # For cluster DNS and DNS-01 challenges. This release limits the chains of compression pointers.
        "dnspython>=2.9.2,<3; sys_platform == 'linux'",
        # It encodes the metrics of masters and agents, and is pure Python under Apache and BSD licences.
        "prometheus-client>=0.27,<1; sys_platform == 'linux'",
        "h11>=0.16,<1",
        "aiohttp>=3.12,<4",
        "aiohttp-socks>=0.12,<1",
        "aiohttp-s3-client>=1.2,<2",
        "idna>=3.7",
        "packaging>=24",
        "pathspec>=1,<2",
        "watchfiles>=1.1,<2",
        "cronsim>=2.6,<3",
        # It draws the QR code of `orchestra vpn add`, and is pure Python under the BSD licence.
        "segno>=1.6,<2",
        "tzdata>=2025.2",
        "backports.zstd>=1,<2; python_version < '3.14'",
        *re2_requirements(),
    ]


def re2_requirements() -> list[str]:
    """RE2, where it has wheels. Without it, regular expressions are slower and lack Unicode scripts.

    The wheels need glibc 2.27 and 64-bit programs. No marker says that: `platform_machine` is the kernel's.
    So a package that is built on another Linux lacks the requirement.
    """
    libc, release = libc_ver()
    if sys.platform == "linux" and (
        sys.maxsize < 2**32 or libc != "glibc" or [int(part) for part in release.split(".")[:2]] < [2, 27]
    ):
        return []
    marker = "sys_platform == 'linux' and (platform_machine == 'x86_64' or platform_machine == 'aarch64')"
    return [f"google-re2>=1.1.20250722,<2; {marker}"]


setup(cmdclass={"build_py": BuildWithMessages, "sdist": SdistWithLibraries}, install_requires=dependencies())
