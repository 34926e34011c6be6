"""The parser accepts and refuses what cel-go does."""

import math
import re

import pytest

from orchestra.objects import cel
from orchestra.objects.cel.compiler.parser import parse
from orchestra.objects.cel.compiler.tree import ExprNode
from orchestra.objects.cel.values import Uint
from tests.unit.fuzz.cel_expressions import EXPRESSIONS


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("-9223372036854775808", -(2**63)),
        ("- 0x1f", -31),
        ("0" * 30 + "17", 17),
        ("0xFFFFFFFFFFFFFFFFU", Uint(2**64 - 1)),
        (".5e+1", 5.0),
        ("--1 // one", 1),
        ("null", None),
        (r"'\a\?\`\X41\101\xff\u00e9\U0001F600'", "\a?`AAÿé\U0001f600"),
        (r"b'é\xff\377\n'", b"\xc3\xa9\xff\xff\n"),
        (r"R'\d\'", "\\d\\"),
        (r"Br'\n'", b"\\n"),
        ('"""a"b\r\nc\\""""', 'a"b\nc"'),
        # Releases have stored these, although cel-go refuses them.
        ("0X1f", 31),
        ("rb'a'", b"a"),
        ("1e999", math.inf),
    ],
)
def test_literals(text: str, value: object) -> None:
    tree = parse(text)
    assert (tree.kind, tree.value, type(tree.value)) == ("const", value, type(value))


def shape(node: ExprNode) -> str:
    name = str(node.value) if node.kind == "const" else node.name or node.kind
    return f"{name}({' '.join(map(shape, node.args))})" if node.args else name


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a - b - c * d", "_-_(_-_(a b) _*_(c d))"),
        ("a || b && c in d == e", "_||_(a _&&_(b _==_(@in(c d) e)))"),
        ("a && b && c && d && e", "_&&_(_&&_(_&&_(a b) c) _&&_(d e))"),
        ("a ? b : c ? d : e", "_?_:_(a b _?_:_(c d e))"),
        ("-a.b + -1.c - 1", "_-_(_+_(-_(b(a)) c(-1)) 1)"),
        ("!!!.a.?`b-c`[?d]", "!_(_[?_](_?._(a b-c) d))"),
        ("a.if.while(trueish)", "while(if(a) trueish)"),
        ("[[,], {,}, if.B{var: 1,},]", "list(list map if.B(var 1))"),
        (".has(a) + a.map(b) + cel.bind(a, b, c)", "_+_(_+_(has(a) map(a b)) bind(cel a b c))"),
    ],
)
def test_trees(text: str, expected: str) -> None:
    assert shape(parse(text)) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("9223372036854775808", "1:1: invalid int literal"),
        ("18446744073709551616u", "1:1: invalid uint literal"),
        (r"1 + '\d'", r"1:5: Syntax error: invalid escape sequence '\d'"),
        (r"'\ud800'", "invalid escape sequence"),
        (r"'\U00110000'", "invalid escape sequence"),
        (r"b'\u0041'", "invalid escape sequence"),
        ("a +\n 'b\nc'", "2:2: Syntax error: token recognition error at: ''b'"),
        ("é", "1:1: Syntax error: token recognition error"),
        ("a b é", "1:3: Syntax error: mismatched input 'b' expecting <EOF>"),
        ("a + if", "1:5: reserved identifier: if"),
        ("a.in", "1:3: Syntax error: mismatched input 'in' expecting IDENTIFIER"),
        ("a ? b ? c : d : e", "1:7: Syntax error: mismatched input '?' expecting ':'"),
        ("f(a,)", "1:5: Syntax error"),
        ("[a,,]", "1:4: Syntax error"),
        ("-!a", "1:2: Syntax error"),
        ("`a`", "1:1: Syntax error"),
        ("a.`b`()", "1:6: Syntax error"),
        ("(a){}", "1:4: Syntax error"),
        ("has(a.?b)", "1:6: invalid argument to has() macro"),
        ("a.all(b.c, d)", "1:8: all() variable name must be a simple identifier"),
        ("a.all(k, k, d)", "1:10: all() variable name cannot be k"),
        ("a.map(__result__, d)", "1:7: map() variable name cannot be __result__"),
    ],
)
def test_refusals(text: str, message: str) -> None:
    with pytest.raises(cel.CompileError, match=re.escape(message)):
        parse(text)


@pytest.mark.parametrize("seed", EXPRESSIONS)
def test_the_seeds_of_the_fuzzer_parse(seed: bytes) -> None:
    assert parse(seed.decode()).args
