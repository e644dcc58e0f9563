#!/usr/bin/env python3
"""Runs the opening example of each page, which is every block before its first section, on a cluster of three managers.

Arguments: folders or pages below docs. After `--again`, the lab has its cluster already.
"""

import subprocess
import sys
from collections.abc import Iterator

from steps import HERE, ROOT, Step, StepError, read, run, steps_of

IMAGES = ["nginx:latest", "nginx:1.28", "redis:latest", "postgres:17", "busybox:latest", "python:3.13"]

# The pages whose opening is not run here, with the reason. Every other page must open with an example.
NOT_RUN = {
    "deploying/staging.md": "tutorial.py runs it",
}


def pages(arguments: list[str]) -> Iterator[str]:
    docs = ROOT / "docs"
    for argument in arguments:
        paths = [docs / argument] if argument.endswith(".md") else sorted((docs / argument).glob("*.md"))
        yield from (page for path in paths if (page := str(path.relative_to(docs))) not in NOT_RUN)


def run_opening(page: str) -> None:
    opening = read(page).split("\n## ")[0]
    steps = list(steps_of(opening))
    if not steps:
        raise StepError("the page does not open with an example")
    run(Step('cd "$(mktemp -d)"'))
    if "# compose.yaml\n" not in opening and "stack follow" not in opening and "shop" in opening:
        run(Step(f"swarm stack deploy --resolve-image never --quiet -c {HERE}/shop.yaml shop"))
    for step in steps:
        run(step)


def main() -> None:
    arguments = sys.argv[1:]
    if arguments[0] == "--again":
        del arguments[0]
    else:
        subprocess.run([HERE / "setup.sh", *IMAGES], check=True)
        run(Step(f"{HERE}/cluster.sh create"))
    failures = []
    for page in pages(arguments):
        print(f"\n== {page}", flush=True)
        try:
            run_opening(page)
        except StepError as error:
            failures.append(f"{page}: {error}")
        run(Step(f"{HERE}/cluster.sh empty"))
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
