"""Reads the commands that a page of the manual shows, and runs them on the laptop of a bare lab."""

import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
LAB = ROOT / "scripts/lab.sh"

# The only difference from the printed commands: no registry is asked.
REPLACEMENTS = {
    r"swarm stack (deploy|plan)": r"\g<0> --resolve-image never",
    r"swarm (stack follow|service create|service update)": r"\g<0> --no-resolve-image",
}


class StepError(Exception):
    """A command has failed, or has not printed what the page shows."""


@dataclass
class Step:
    command: str
    expected: list[str] = field(default_factory=list)
    # Whether the page shows the command after `#`, which stands for root on a host.
    needs_host: bool = False


def read(page: str) -> str:
    """Returns the text of a page, or of one section for `PAGE#HEADING`."""
    path, _, heading = page.partition("#")
    text = (ROOT / "docs" / path).read_text()
    return text.split(f"\n## {heading}\n")[1].split("\n## ")[0] if heading else text


def steps_of(text: str) -> Iterator[Step]:
    """Yields the commands of a text, and for each file that it shows a command that saves it. `text` blocks are diagrams."""
    for language, body in re.findall(r"^```(\w+)\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
        if language == "console":
            for prompt, entry in re.findall(r"^([$#]) (.*?)(?=^[$#] |\Z)", body.replace("\\\n", ""), re.DOTALL | re.MULTILINE):
                command, *expected = entry.splitlines()
                for pattern, replacement in REPLACEMENTS.items():
                    command = re.sub(pattern, replacement, command)
                yield Step(command, expected, needs_host=prompt == "#")
        elif language != "text":
            name = re.match(r"# (\S+)\n", body)
            if not name:
                raise StepError(f"a {language} block does not begin with a comment that names its file")
            yield Step(f"install -D --mode=644 /dev/stdin {name[1]} <<'FILE'\n{body}FILE")


def run(step: Step) -> None:
    """Runs a command in the directory that the previous one has left."""
    print(f"{'#' if step.needs_host else '$'} {step.command}", flush=True)
    script = f'cd "$(cat ~/.directory)"; trap "pwd >~/.directory" EXIT\n{step.command}'
    environment = ["HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", f"LAB_STATE={os.environ['LAB_STATE']}"]
    shell = ["env", "-i", *environment, "timeout", "600", "bash", "-o", "pipefail", "-c", script]
    machine = ["exec", "1"] if step.needs_host else ["laptop"]
    result = subprocess.run([str(LAB), *machine, *shell], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False)
    print(result.stdout, end="", flush=True)
    printed = [line.split() for line in result.stdout.splitlines()]
    missing = [line for line in step.expected if line.split() not in printed]
    if result.returncode or missing:
        raise StepError(f"`{step.command}` exited with {result.returncode}; missing lines: {missing}")
