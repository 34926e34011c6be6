"""Formats numbers of bytes for people to read."""


def size_text(count: int) -> str:
    """Returns a size as etcdctl prints it, such as 25 kB or 1.2 MB."""
    amount = float(count)
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if amount < 999.5:
            return f"{amount:.3g} {unit}"
        amount /= 1000
    return f"{amount:.3g} PB"
