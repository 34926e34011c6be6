"""The platforms (operating system and CPU) of images, and which platforms a machine can run.

Source: the OCI image specification, image-index.md.
"""

from typing import Final, NamedTuple

# Maps an architecture's name in uname(2) or Debian to (Go's name, CPU variant). Other names need no change.
_ALIASES: Final = {
    "x86_64": ("amd64", ""),
    "x86-64": ("amd64", ""),
    "aarch64": ("arm64", ""),
    "armv8l": ("arm", "v8"),
    "armv7l": ("arm", "v7"),
    "armhf": ("arm", "v7"),
    "armel": ("arm", "v6"),
    "armv6l": ("arm", "v6"),
    "armv5tel": ("arm", "v5"),
    "armv5tejl": ("arm", "v5"),
    "i386": ("386", ""),
    "i686": ("386", ""),
    "loongarch64": ("loong64", ""),
}
_ARM_VARIANTS: Final = ("v8", "v7", "v6", "v5")


class Platform(NamedTuple):
    """An operating system and a processor, named as in Go (GOOS, GOARCH) and in image indexes."""

    os: str
    architecture: str
    variant: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, self))

    def normalized(self) -> "Platform":
        """Returns the platform in its canonical spelling: arm64/v8 becomes arm64, and arm becomes arm/v7."""
        system, architecture, variant = map(str.lower, self)
        architecture, default_variant = _ALIASES.get(architecture, (architecture, ""))
        variant = f"v{variant}" if variant.isdigit() else (variant or default_variant)
        if (architecture, variant) in (("amd64", "v1"), ("arm64", "v8"), ("arm64", "v8.0")):
            variant = ""
        if architecture == "arm" and not variant:
            variant = "v7"
        return Platform(system or "linux", architecture, variant)

    def compatible_platforms(self) -> list["Platform"]:
        """Returns the normalized platforms whose programs run on this platform, the best match first."""
        own = self.normalized()
        if own.architecture == "amd64":
            return [own, Platform(own.os, "amd64"), Platform(own.os, "386")]
        if own.architecture in ("arm", "arm64"):
            older = [each for each in _ARM_VARIANTS if own.architecture == "arm64" or each < own.variant]
            return [own, *(Platform(own.os, "arm", each) for each in older)]
        return [own]


def platform_of(machine: str) -> Platform:
    """Returns the Linux platform for a machine name as os.uname().machine gives it."""
    return Platform("linux", machine).normalized()
