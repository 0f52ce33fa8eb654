"""Recognizes comments in the text of a template, which is not valid YAML before it is rendered."""

import re

# After a quotation mark, the sign # may be a part of a string.
COMMENT = re.compile(r"""([^'"]*\s)?#""")
# The line before a block of text, such as "config: |".
BLOCK_HEADER = re.compile(r"(^|\s)[|>][-+0-9]*\s*(#.*)?$")


def indentation(line: str) -> int:
    return len(line) - len(line.lstrip(" "))


def ends_in_comment(text: str) -> bool:
    """In a block of text, such as a file in a ConfigMap, a line that begins with # is content."""
    earlier, _, last = text.rpartition("\n")
    if not COMMENT.match(last):
        return False

    depth = indentation(last)
    for line in reversed(earlier.splitlines()):
        if not line.strip() or indentation(line) >= depth:
            continue
        if BLOCK_HEADER.search(line):
            return False
        depth = indentation(line)
    return True
