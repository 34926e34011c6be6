"""Without RE2, patterns are accepted and matched as with it."""

import random

import pytest

from orchestra.objects import cel
from orchestra.objects.cel import patterns
from orchestra.objects.cel.patterns import PatternError, compile_pattern
from tests.libraries import needs_cel, without_cel_libraries

TOKENS = r"""
    a a b b A 1 - . . é É ^ $ ( ( ( ) ) ) | | * + ? *? {2} {0} {1,} {0,2} {2,1} {01} {,1} {40} {1001} { } [ [^ ] ]
    [a-c] [^a] [b-a] []a] [a-] [\d-a] [a-\d] [^\W] [[:alpha:]] [[:^digit:]] [[:none:]] [:upper:]
    \d \D \w \W \s \S \b \B \A \z \Z \Q \E \. \- \_ \n \1 \12 \0 \8 \x61 \x6 \x{e9} \x{110000} \é \h \
    \pL \PL \p{Lu} \p{^Ll} \P{^N} \p{Any} \p{None} \p (?: (?i) (?i: (?-i) (?s) (?m) (?U) (?) (?-) (?x)
    (?P<n> (?<m> (?P<> (?= (?! (?<= (?> (?R) (?1) (?# (*ACCEPT)
"""
# RE2 also tries \B between the bytes of a character, which Go does not. So it gets only ASCII.
ALPHABET = "aabbAB1-. \n_éÉ"


def outcome(pattern: str, texts: list[str]) -> list[bool] | None:
    try:
        compiled = compile_pattern(pattern)
    except PatternError:
        return None
    return [compiled.search(text) for text in texts if text.isascii() or r"\B" not in pattern]


@needs_cel
def test_random_patterns_get_the_verdicts_of_re2() -> None:
    rng = random.Random(1)
    tokens = TOKENS.split()
    texts = ["".join(rng.choices(ALPHABET, k=length % 6)) for length in range(30)]
    tried = ["".join(rng.choices(tokens, k=rng.randint(1, 6))) for _ in range(2000)]
    # Few random groups are balanced.
    tried += [
        f"^({a}|{b}){rng.choice(['*', '+', '?', '{2,3}'])}$" for a, b in zip(tried, tried[::-1], strict=True)
    ]
    expected = {pattern: outcome(pattern, texts) for pattern in tried}
    assert sum(bool(each and any(each) and not all(each)) for each in expected.values()) > 150
    with without_cel_libraries():
        assert [pattern for pattern in tried if outcome(pattern, texts) != expected[pattern]] == []


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        ("(a", "missing closing ): `(a`"),
        ("(a{100}){11}", "invalid repeat count: `{11}`"),
        ("(" * 101 + ")" * 101, "expression nests too deeply"),
        ("a{1000}" * 1000, "expression too large"),
        (r"\p{Greek}", "without the package google-re2"),
    ],
    ids=["open", "nested", "deep", "large", "script"],
)
def test_refusals(pattern: str, message: str) -> None:
    with without_cel_libraries(), pytest.raises(patterns.PatternError) as refused:
        compile_pattern(pattern)
    assert message in str(refused.value)


def test_a_search_does_not_backtrack_and_is_charged_for_its_slowness() -> None:
    text = "a" * 5000 + "!"
    with without_cel_libraries():
        compiled = compile_pattern("^(a+)+$")
        assert not compiled.search(text)
    assert compiled.search_work(text) > len(text)


def test_an_expression_is_refused_with_the_names_of_the_libraries() -> None:
    message = "this master cannot compile CEL, because it lacks cel-expr-python and google-re2"
    with without_cel_libraries(), pytest.raises(cel.CompileError, match=message):
        cel.Environment({}).compile("true")
