#!/usr/bin/env python3
"""Prints a random sample of the library's type names, doc comments and messages.

Usage: scripts/readability-sample.py SEED
"""

import random
import re
import sys
from collections.abc import Iterator
from pathlib import Path

SOURCE = Path(__file__).resolve().parent.parent / "src"
# Tests, generated code, and firewall rules, whose string literals are no messages.
EXCLUDED = re.compile(r"tests|fuzz|^wire/gen/|^overlay/rules")
TYPE_NAME = re.compile(r"^(?:pub\S* )?(?:struct|enum|trait) (\w+)", re.MULTILINE)
DOC_COMMENT = re.compile(r"((?:^ *///.*\n)+)(?: *#\[.*\n)* *(.*)", re.MULTILINE)
# Comments, lint reasons and character literals are matched so that the quotes in them are skipped.
TOKEN = re.compile(
    r"""//[^\n]*|reason = "[^"]*"|'\\?"'|r#".*?"#|"((?:[^"\\]|\\.)*)\"""", re.DOTALL
)
MIN_MESSAGE_WORDS = 4


def modules() -> Iterator[tuple[str, str]]:
    """Yields the path and the production code of each module."""
    for file in sorted(SOURCE.rglob("*.rs")):
        path = file.relative_to(SOURCE).with_suffix("").as_posix()
        if not EXCLUDED.search(path):
            yield path, file.read_text().split("\nmod tests {")[0]


def type_names(path: str, code: str) -> Iterator[str]:
    """Yields the names of a module's types."""
    for name in TYPE_NAME.findall(code):
        yield f"{path}: {name}"


def doc_comments(path: str, code: str) -> Iterator[str]:
    """Yields a module's doc comments, each with the item that it documents."""
    for comment, item in DOC_COMMENT.findall(code):
        text = " ".join(line.strip()[4:] for line in comment.splitlines())
        yield f"{path} `{item.split('(')[0][:60]}`: {text.split('# Errors')[0]}"


def messages(path: str, code: str) -> Iterator[str]:
    """Yields the string literals of a module that read like sentences."""
    for literal in TOKEN.findall(code):
        if len(re.findall(r"\b[a-z]{2,} ", literal)) >= MIN_MESSAGE_WORDS:
            yield f"{path}: " + " ".join(literal.replace("\\\n", "").split())


def main() -> None:
    """Prints the sample for the seed on the command line."""
    arguments = sys.argv[1:]
    if len(arguments) != 1 or not arguments[0].isdigit():
        sys.exit(__doc__)
    generator = random.Random(int(arguments[0]))
    sources = list(modules())
    for title, extract, count in (
        ("Type names", type_names, 100),
        ("Doc comments", doc_comments, 60),
        ("Messages", messages, 60),
    ):
        items = [item for path, code in sources for item in extract(path, code)]
        print(f"## {title}")
        for number, item in enumerate(generator.sample(items, count), 1):
            print(f"{number}. {item}")


if __name__ == "__main__":
    main()
