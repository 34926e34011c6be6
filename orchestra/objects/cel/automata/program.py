"""The instructions of a nondeterministic automaton, and the search that follows all its paths at once."""

import unicodedata
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache, lru_cache
from typing import Final, NamedTuple, TypeAlias

_WORD: Final = frozenset("0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz")
# No later character has an upper and a lower case.
_LAST_CASED: Final = 0x1E943
# A search reports its steps in portions of this size.
_STEPS_PER_REPORT: Final = 1000


class CharacterGroup(NamedTuple):
    r"""Ranges of code points such as `\d`, or a Unicode category such as `\pL`."""

    # Ascending. Alternately the first code point of a range, and the first one after it.
    bounds: tuple[int, ...] = ()
    category: str = ""
    is_negated: bool = False

    @classmethod
    def of_ranges(cls, ranges: Iterable[tuple[str, str]], *, is_negated: bool = False) -> "CharacterGroup":
        """`ranges` has the first and the last character of each."""
        bounds: list[int] = []
        for first, last in sorted(ranges):
            if bounds and ord(first) <= bounds[-1]:
                bounds[-1] = max(bounds[-1], ord(last) + 1)
            else:
                bounds += (ord(first), ord(last) + 1)
        return cls(tuple(bounds), is_negated=is_negated)

    def has_any(self, characters: Iterable[str]) -> bool:
        if self.category:
            # RE2 gives unassigned code points (Cn) no category.
            found = (unicodedata.category(each) for each in characters)
            return any(each != "Cn" and each.startswith(self.category) for each in found) != self.is_negated
        return any(bisect_right(self.bounds, ord(each)) % 2 for each in characters) != self.is_negated


# It is compared by identity, so that the cache of `_accepts` never compares thousands of ranges.
@dataclass(frozen=True, slots=True, eq=False)
class Consume:
    """Takes one character that is in any of the groups, or with `is_negated` in none."""

    groups: frozenset[CharacterGroup]
    is_negated: bool = False
    ignores_case: bool = False


@lru_cache(4096)
def _accepts(instruction: Consume, character: str) -> bool:
    spellings = _cases().get(character.casefold(), character) if instruction.ignores_case else character
    return any(group.has_any(spellings) for group in instruction.groups) != instruction.is_negated


@cache
def _cases() -> dict[str, str]:
    """Returns the characters that differ only in case, such as "Σςσ", by their case-folded text."""
    cases: defaultdict[str, str] = defaultdict(str)
    for character in map(chr, range(_LAST_CASED + 1)):
        if (folded := character.casefold()) != character:
            cases[folded] += character
    return {folded: others + folded if len(folded) == 1 else others for folded, others in cases.items()}


class Mark(NamedTuple):
    """Notes the position, at the start and at the end of a group that captures."""

    # The group's number, and its name if it has one.
    group_keys: tuple[str, ...]


class Jump(NamedTuple):
    """Continues at all of these distances from itself, of which it prefers the first.

    Distances let a part of a program be copied anywhere.
    """

    offsets: tuple[int, ...]


class Anchor(Enum):
    """Continues only at such a position in the text."""

    TEXT_START = auto()
    TEXT_END = auto()
    LINE_START = auto()
    LINE_END = auto()
    WORD_BOUNDARY = auto()
    NO_WORD_BOUNDARY = auto()

    def holds(self, before: str, after: str) -> bool:
        """`before` and `after` are the characters around the position, or "" at the ends of the text."""
        match self:
            case Anchor.TEXT_START:
                return not before
            case Anchor.TEXT_END:
                return not after
            case Anchor.LINE_START:
                return before in ("", "\n")
            case Anchor.LINE_END:
                return after in ("", "\n")
            case Anchor.WORD_BOUNDARY:
                return (before in _WORD) != (after in _WORD)
            case Anchor.NO_WORD_BOUNDARY:
                return (before in _WORD) == (after in _WORD)


Instruction: TypeAlias = Consume | Jump | Anchor | Mark
# The marks that a path has passed, as a linked list from the last: the mark, its position, and the earlier.
_Marks: TypeAlias = "tuple[Mark, int, _Marks] | None"


class Match(NamedTuple):
    start: int
    end: int
    marks: _Marks

    def groups(self, text: str) -> dict[str, str]:
        """Returns what each group that takes part in the match has captured last, by number and by name."""
        positions: defaultdict[str, list[int]] = defaultdict(list)
        marks = self.marks
        while marks is not None:
            mark, position, marks = marks
            for key in mark.group_keys:
                positions[key].append(position)
        captured = {key: text[start:end] for key, (end, start, *_) in positions.items()}
        return {"0": text[self.start : self.end], **captured}


def search(
    program: Sequence[Instruction],
    text: str,
    spend: Callable[[int], None] = lambda _: None,
    *,
    start: int = 0,
    takes_any: bool = False,
) -> Match | None:
    """Returns the leftmost match from `start` on that Perl would prefer, or with `takes_any` the earliest.

    No instruction runs twice at one position. `spend` is told how many have run, and may raise an exception.
    """
    is_anchored = bool(program) and program[0] is Anchor.TEXT_START
    best = None
    steps = 0
    # The paths at this position, the preferred first. Each has its next instruction, its start and its marks.
    paths: list[tuple[int, int, _Marks]] = []
    for position in range(start, len(text) + 1):
        if best is None and not (is_anchored and position):
            paths.append((0, position, None))
        if not paths or (best and takes_any):
            break
        character = text[position : position + 1]
        pending = paths[::-1]
        paths = []
        seen = set()
        while pending:
            index, path_start, marks = pending.pop()
            if index in seen:
                continue
            seen.add(index)
            if index == len(program):
                # The pending paths are less preferred. Those in `paths` may still find a better match.
                best = Match(path_start, position, marks)
                break
            instruction = program[index]
            if isinstance(instruction, Consume):
                # Each further group takes about as long as an instruction.
                steps += len(instruction.groups) - 1
                if character and _accepts(instruction, character):
                    paths.append((index + 1, path_start, marks))
            elif isinstance(instruction, Jump):
                for offset in reversed(instruction.offsets):
                    pending.append((index + offset, path_start, marks))
            elif isinstance(instruction, Mark):
                pending.append((index + 1, path_start, (instruction, position, marks)))
            elif instruction.holds(text[position - 1] if position else "", character):
                pending.append((index + 1, path_start, marks))
        steps += len(seen)
        if steps >= _STEPS_PER_REPORT:
            spend(steps)
            steps = 0
    spend(steps)
    return best
