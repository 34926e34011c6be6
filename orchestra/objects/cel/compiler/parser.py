"""Parses a CEL expression to a syntax tree, by recursive descent. It reports only the first syntax error.

Python's stack is too small for 250 levels of brackets with several rules each. So the grammar's rules are
generators. Where the grammar has a nested expression, a rule does `yield`: `_Parser.parse` then parses one
with a stack of its own, and sends its tree back.

Source: https://github.com/google/cel-spec/blob/v0.24.0/doc/langdef.md#syntax
"""

from collections.abc import Generator
from typing import Any, Final, TypeAlias

from orchestra.objects.cel.compiler.macros import expand_macro
from orchestra.objects.cel.compiler.tokens import (
    END,
    LITERALS,
    NAME,
    QUOTED_NAME,
    UNKNOWN,
    Token,
    literal_value,
    tokenize,
)
from orchestra.objects.cel.compiler.tree import ExprNode
from orchestra.objects.cel.errors import CompileError, SourceError, compile_error_at
from orchestra.objects.cel.text import shorten_for_error, utf8

LENGTH_MAX: Final = 100_000
# The most operators, names and literals, without the nodes that macros add.
NODES_MAX: Final = 5_000
# The limit on nested brackets, and on the depth of the tree with its macros expanded. The later stages are
# recursive: with three frames for each level, they stay within Python's limit of 1,000.
DEPTH_MAX: Final = 250

# The binary operators, from the loosest to the tightest.
_PRECEDENCE: Final = {
    operator: level
    for level, operators in enumerate(("||", "&&", "< <= > >= == != in", "+ -", "* / %"))
    for operator in operators.split()
}
# These words may name a field or a method, but no variable or function.
_RESERVED: Final = frozenset({
    "as", "break", "const", "continue", "else", "for", "function", "if", "import", "let", "loop", "namespace",
    "package", "return", "var", "void", "while",
})  # fmt: skip
_OPERAND_STARTS: Final = (
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, "
    "IDENTIFIER}"
)
_TOO_DEEP: Final = (
    f"expression recursion limit exceeded: an expression may have {DEPTH_MAX} levels, of which each bracket "
    "is one, and each operator of a chain other than && and ||"
)

_Rule: TypeAlias = Generator[None, ExprNode, ExprNode]


def parse(text: str, *, has_bind: bool = False) -> ExprNode:
    """Returns the syntax tree of an expression. `has_bind` enables `cel.bind`. Raises: CompileError."""
    if len(text) > LENGTH_MAX:
        raise CompileError(f"expression code point size exceeds limit: size: {len(text)}, limit {LENGTH_MAX}")
    # Replaces lone surrogates with "?".
    text = utf8(text).decode()
    try:
        tree = _Parser(tokenize(text), has_bind).parse()
    except SourceError as error:
        raise compile_error_at(text, [error.issue]) from None
    level = [tree]
    for _ in range(DEPTH_MAX + 1):
        level = [child for node in level for child in node.args]
        if not level:
            return tree
    raise CompileError(_TOO_DEEP)


class _Parser:
    def __init__(self, tokens: list[Token], has_bind: bool) -> None:
        self._tokens = tokens
        # The index of the next token.
        self._position = 0
        self._has_bind = has_bind
        self._node_count = 0

    def parse(self) -> ExprNode:
        # The expressions that have begun and not ended, from the outermost.
        unfinished = [self._expression()]
        finished: ExprNode | None = None
        while unfinished:
            try:
                if finished is None:
                    next(unfinished[-1])
                else:
                    unfinished[-1].send(finished)
            except StopIteration as end:
                unfinished.pop()
                finished = end.value
            else:
                if len(unfinished) == DEPTH_MAX:
                    raise CompileError(_TOO_DEEP)
                unfinished.append(self._expression())
                finished = None
        self._expect(END)
        assert finished is not None
        return finished

    def _expression(self) -> _Rule:
        condition = yield from self._binary(0)
        question_mark = self._take("?")
        if question_mark is None:
            return condition
        if_true = yield from self._binary(0)
        self._expect(":")
        return self._operator("_?_:_", question_mark, condition, if_true, (yield))

    def _binary(self, level_min: int) -> _Rule:
        """Parses operands with the operators between them that have at least this precedence."""
        left = yield from self._unary()
        while (level := _PRECEDENCE.get(self._peek(), -1)) >= level_min:
            if self._peek() in ("&&", "||"):
                operators = []
                terms = [left]
                while _PRECEDENCE.get(self._peek()) == level:
                    operators.append(self._next())
                    terms.append((yield from self._binary(level + 1)))
                left = self._balanced(terms, operators)
            else:
                operator = self._next()
                right = yield from self._binary(level + 1)
                left = self._operator(
                    "@in" if operator.kind == "in" else f"_{operator.kind}_", operator, left, right
                )
        return left

    def _balanced(self, terms: list[ExprNode], operators: list[Token]) -> ExprNode:
        """Joins a chain of `&&` or of `||` to a balanced tree, so that it may be long."""
        if not operators:
            return terms[0]
        middle = len(operators) // 2
        left = self._balanced(terms[: middle + 1], operators[:middle])
        right = self._balanced(terms[middle + 1 :], operators[middle + 1 :])
        return self._operator(f"_{operators[middle].kind}_", operators[middle], left, right)

    def _unary(self) -> _Rule:
        first = self._tokens[self._position]
        count = 0
        if first.kind in ("!", "-") and not self._is_at_negative_number():
            while self._take(first.kind):
                count += 1
        operand = yield from self._member()
        # Two such operators cancel out, whatever the operand's type.
        return self._operator(f"{first.kind}_", first, operand) if count % 2 else operand

    def _member(self) -> _Rule:
        """Parses an operand with the selections, indexes and calls of methods that follow it."""
        operand = yield from self._primary()
        while self._peek() in (".", "["):
            opening = self._next()
            is_optional = self._take("?") is not None
            if opening.kind == "[":
                operand = self._operator("_[?_]" if is_optional else "_[_]", opening, operand, (yield))
                self._expect("]")
            elif is_optional:
                field = self._node("const", self._tokens[self._position], value=self._field_name())
                operand = self._operator("_?._", opening, operand, field)
            elif (self._peek(), self._peek(1)) == (NAME, "("):
                operand = yield from self._call(self._next().text, receiver=operand)
            else:
                operand = self._node("select", opening, self._field_name(), args=[operand])
        return operand

    def _primary(self) -> _Rule:
        first = self._tokens[self._position]
        if self._is_at_negative_number():
            self._next()
            return self._node("const", first, value=literal_value(self._next(), is_negative=True))
        if first.kind in LITERALS:
            return self._node("const", first, value=literal_value(self._next()))
        if first.kind in (NAME, "."):
            return (yield from self._named())
        if first.kind in ("[", "{"):
            return (yield from self._collection("list" if first.kind == "[" else "map"))
        if not self._take("("):
            raise self._unexpected(_OPERAND_STARTS)
        inner = yield
        self._expect(")")
        return inner

    def _named(self) -> _Rule:
        """Parses a variable, a call of a function, or an initializer such as `Object.spec{replicas: 1}`."""
        # A leading dot marks a name as absolute. Kubernetes has no namespaces, so it only rules out a macro.
        is_absolute = self._take(".") is not None
        name = self._expect(NAME)
        ahead = 0
        while self._peek(ahead) == "." and self._peek(ahead + 1) == NAME:
            ahead += 2
        if self._peek(ahead) == "{":
            type_name = name.text + "".join(self._next().text for _ in range(ahead))
            return (yield from self._collection("message", type_name))
        if name.text in _RESERVED:
            raise SourceError(name.offset, f"reserved identifier: {name.text}")
        if self._peek() == "(":
            return (yield from self._call(name.text, may_be_macro=not is_absolute))
        return self._node("ident", name, name.text)

    def _call(self, function: str, *, receiver: ExprNode | None = None, may_be_macro: bool = True) -> _Rule:
        opening = self._next()
        arguments = [receiver] if receiver else []
        if not self._take(")"):
            arguments.append((yield))
            while self._take(","):
                arguments.append((yield))
            self._expect(")")
        call = ExprNode("call", opening.offset, function, value=receiver is not None, args=arguments)
        node = expand_macro(call, has_bind=self._has_bind) if may_be_macro else call
        if node is call:
            self._count_node()
        return node

    def _collection(self, kind: str, type_name: str = "") -> _Rule:
        """Parses a list, a map or a message, from its opening bracket on."""
        node = self._node(kind, self._next(), type_name, value=set())
        closing = "]" if kind == "list" else "}"
        # A comma may come last, even without any element.
        while self._peek() != closing and (node.args or not self._take(",")):
            is_optional = self._take("?") is not None
            if kind == "map":
                node.args.append((yield))
                self._expect(":")
            elif kind == "message":
                field = self._field_name()
                node.args.append(ExprNode("const", self._expect(":").offset, value=field))
            if is_optional:
                node.value.add(len(node.args))
            node.args.append((yield))
            if not self._take(","):
                break
        self._expect(closing)
        return node

    def _field_name(self) -> str:
        return (self._take(QUOTED_NAME) or self._expect(NAME)).text.strip("`")

    def _is_at_negative_number(self) -> bool:
        # The sign belongs to the literal, because the smallest int has no positive counterpart.
        return self._peek() == "-" and self._peek(1) in ("int", "double")

    def _peek(self, ahead: int = 0) -> str:
        """Returns the kind of a token that is not taken yet."""
        index = self._position + ahead
        return self._tokens[index].kind if index < len(self._tokens) else END

    def _next(self) -> Token:
        self._position += 1
        return self._tokens[self._position - 1]

    def _take(self, kind: str) -> Token | None:
        return self._next() if self._peek() == kind else None

    def _expect(self, kind: str) -> Token:
        if self._peek() != kind:
            raise self._unexpected(kind if kind in (NAME, END) else f"'{kind}'")
        return self._next()

    def _unexpected(self, expected: str) -> SourceError:
        token = self._tokens[self._position]
        shown = shorten_for_error(token.text)
        if token.kind == UNKNOWN:
            return SourceError(token.offset, f"Syntax error: token recognition error at: '{shown}'")
        return SourceError(token.offset, f"Syntax error: mismatched input '{shown}' expecting {expected}")

    def _operator(self, function: str, token: Token, *operands: ExprNode) -> ExprNode:
        return self._node("call", token, function, value=False, args=list(operands))

    def _node(
        self, kind: str, token: Token, name: str = "", value: Any = None, args: list[ExprNode] | None = None
    ) -> ExprNode:
        self._count_node()
        return ExprNode(kind, token.offset, name, value, args or [])

    def _count_node(self) -> None:
        self._node_count += 1
        if self._node_count > NODES_MAX:
            raise CompileError(
                f"expression is too large: it may have {NODES_MAX} operators, names and literals"
            )
