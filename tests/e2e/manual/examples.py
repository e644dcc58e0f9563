#!/usr/bin/env -S python3 -B
"""Runs the opening example of each page, which is every block before its first section, on the cluster that install.md creates.

Arguments: folders or pages below docs. After `--again`, the lab has its cluster already.
"""

import re
import subprocess
import sys
from collections.abc import Iterator

from steps import HERE, ROOT, Step, StepError, read, run, steps_of

IMAGES = ["nginx:latest", "nginx:1.28", "redis:latest", "postgres:17", "busybox:latest", "python:3.13"]

# The pages whose opening is not run here, with the reason. Every other page must open with an example.
NOT_RUN = {
    "deploying/staging.md": "tutorial.py runs it",
    "monitoring/dashboard.md": "the command does not end; dashboard_pages.rs runs it",
    "operating/known-issues.md": "it is a list",
    "operating/sizing.md": "it is a table",
    "operating/version-changes.md": "it is a checklist",
    "security/oidc.md": "it needs an identity provider",
    "storage/cluster-volumes.md": "it needs a storage system",
    "storage/database-upgrades.md": "volume_backups/upgrades.rs runs its steps",
    "workloads/devices.md": "it needs a GPU",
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
    commands = "\n".join(step.command for step in steps)
    if "shop" in commands and not re.search("stack (deploy|follow)", commands):
        run(Step(f"{HERE}/cluster.sh deploy_shop"))
    for step in steps:
        run(step)


def main() -> None:
    arguments = sys.argv[1:]
    if arguments[0] == "--again":
        del arguments[0]
    else:
        subprocess.run([HERE / "setup.sh", *IMAGES], check=True)
        run_opening("getting-started/install.md")
        run(Step(f"{HERE}/cluster.sh prepare"))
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
