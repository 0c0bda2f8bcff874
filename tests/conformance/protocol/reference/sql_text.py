"""Reads the SQL of a handler far enough to know what each statement does to its transaction."""
import re

QUOTE_OR_COMMENT = re.compile(
    r"""
      --[^\n\r]*
    | /\*
    | (?<![\w$])[eE]'(?:[^'\\]|\\.|'')*'
    | '[^']*'
    | "[^"]*"
    | (?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1
    """,
    re.VERBOSE | re.DOTALL,
)
COMMENT_MARK = re.compile(r"/\*|\*/")
FUNCTION_BODY = re.compile(r"\bBEGIN\s+ATOMIC\b.*?;\s*END\b", re.DOTALL)
CONTROL = re.compile(
    r"(BEGIN|START|COMMIT|END|ABORT|PREPARE TRANSACTION|ROLLBACK(?! (WORK |TRANSACTION )?TO\b))\b"
)


def statements_of(text: str) -> list[str]:
    """Returns them in upper case, without comments, and with a question mark for each quote."""
    code = ""
    position = 0
    while found := QUOTE_OR_COMMENT.search(text, position):
        is_comment = found[0].startswith(("--", "/*"))
        code += text[position : found.start()] + (" " if is_comment else " ? ")
        position = _end_of_comment(text, found.start()) if found[0] == "/*" else found.end()
    code = FUNCTION_BODY.sub(" ? ", (code + text[position:]).upper())
    return [" ".join(part.split()) for part in code.split(";") if part.strip()]


def controls_transaction(text: str) -> bool:
    return any(CONTROL.match(statement) for statement in statements_of(text))


def _end_of_comment(text: str, start: int) -> int:
    depth = 0
    for mark in COMMENT_MARK.finditer(text, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)
