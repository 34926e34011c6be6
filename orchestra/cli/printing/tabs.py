"""Aligns tab-separated text in columns, as Go's tabwriter does, for the CLI's tables and `describe`.

A column is as wide as its widest cell. A line without that column, such as a heading without tabs, ends it:
the lines below get a width of their own.
"""

_ESCAPES = str.maketrans({"\x1b": "^[", "\r": "\\r"})


def printable(text: str) -> str:
    """Escapes ESC and carriage return, so that an object's content cannot control the terminal."""
    return text.translate(_ESCAPES)


def display_width(text: str) -> int:
    """Returns the text's width on a terminal, where an ASCII character has the width 1."""
    if text.isascii():
        return len(text)
    import unicodedata

    width = 0
    for character in text:
        # Combining marks (Mn, Me) and invisible format characters (Cf) have no width.
        if unicodedata.combining(character) or unicodedata.category(character) in ("Cf", "Mn", "Me"):
            continue
        # W is "wide", and F is "fullwidth".
        width += 2 if unicodedata.east_asian_width(character) in "WF" else 1
    return width


def align(text: str, *, padding: int = 2, width_min: int = 0, widths: list[int] | None = None) -> str:
    """Replaces tabs by spaces.

    `width_min` is a minimum width for all columns. `widths` has a minimum for each column, and is updated in
    place to the widths used. To print a table in several parts, pass the same list for each part.
    """
    rows = [line.split("\t") for line in text.split("\n")]
    # The width of each cell. The last cell of a row is not padded.
    sizes = [[0] * (len(row) - 1) for row in rows]
    for column in range(max((len(row) for row in rows), default=1) - 1):
        # Each run of adjacent rows that have this column, from `start` to `end`, gets one width.
        start = 0
        while start < len(rows):
            if len(rows[start]) - 1 <= column:
                start += 1
                continue
            end = start
            while end < len(rows) and len(rows[end]) - 1 > column:
                end += 1
            size = max(display_width(row[column]) + padding for row in rows[start:end])
            size = max(size, width_min)
            if widths is not None:
                widths.extend([0] * (column + 1 - len(widths)))
                size = widths[column] = max(size, widths[column])
            for index in range(start, end):
                sizes[index][column] = size
            start = end
    return "\n".join(_line(row, size) for row, size in zip(rows, sizes, strict=True))


def _line(row: list[str], sizes: list[int]) -> str:
    parts = [cell + " " * (size - display_width(cell)) for cell, size in zip(row[:-1], sizes, strict=True)]
    return "".join([*parts, row[-1]])
