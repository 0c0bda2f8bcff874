"""Quotes a value as an SQL literal, for statements that are sent without parameters."""


def literal(text: str | None) -> str:
    if text is None:
        return "NULL"
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
