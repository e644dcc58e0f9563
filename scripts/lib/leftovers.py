"""Finds what the descendants of this process leave behind, apart from what other programs do at the same time."""

import contextlib
import ctypes
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

CLONE_NEWNS = 0x20000
NETWORK_NAMESPACES = Path("/run/netns")
CGROUPS = Path("/sys/fs/cgroup")
# For cgroup v1 and v2, the file that contains 1 if a cgroup has been frozen.
FREEZE_FILES = ("freezer.self_freezing", "cgroup.freeze")


def read_text(path: str | Path) -> str:
    """Returns a file's text, or an empty one if the file is gone, as those of processes and cgroups can be at any time."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


@dataclass(frozen=True)
class Process:
    pid: int
    session: int
    name: str
    # 1 for a child of this process, 2 for a grandchild.
    depth: int

    def memory(self) -> int:
        """Returns the resident anonymous memory in bytes. Mapped files are left out, because the kernel can evict them."""
        pages = read_text(f"/proc/{self.pid}/statm").split()
        return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE") if pages else 0

    def __str__(self) -> str:
        arguments = " ".join(read_text(f"/proc/{self.pid}/cmdline").replace("\0", " ").split())
        return f"process {self.pid}: {arguments[:120] or self.name}"


def descendants() -> list[Process]:
    """Returns the descendants of this process that have not exited, each followed by its own."""
    children: dict[int, list[tuple[int, int, str]]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        name, _, rest = read_text(f"/proc/{pid}/stat").partition("(")[2].rpartition(") ")
        if fields := rest.split():
            state, parent, session, threads = fields[0], int(fields[1]), int(fields[3]), int(fields[17])
            if state != "Z" or threads > 1:
                children.setdefault(parent, []).append((int(pid), session, name))
    found: list[Process] = []
    pending = [Process(os.getpid(), 0, "", 0)]
    while pending:
        found.append(process := pending.pop())
        pending += [Process(*child, process.depth + 1) for child in reversed(children.pop(process.pid, []))]
    return found[1:]


def all_frozen_cgroups() -> set[Path]:
    hierarchies = [CGROUPS] if (CGROUPS / "cgroup.controllers").exists() else [CGROUPS / "freezer", CGROUPS / "unified"]
    cgroups = (Path(directory) for hierarchy in hierarchies for directory, _, _ in os.walk(hierarchy))
    return {cgroup for cgroup in cgroups if any(read_text(cgroup / file) == "1\n" for file in FREEZE_FILES)}


def mount_points(mountinfo: TextIO) -> set[str]:
    mountinfo.seek(0)
    return {line.split()[4] for line in mountinfo}


class LeftoverTracker:
    """Moves this process into a mount namespace with an empty list of named network namespaces.

    So all that is added there comes from descendants, and the kernel removes it when the last of them has exited. Without the
    privilege for that, descendants cannot create either.
    """

    def __init__(self) -> None:
        self.frozen_before = all_frozen_cgroups()
        # The file keeps showing the mount namespace in which it was opened.
        self.outer_mountinfo = open("/proc/self/mountinfo", errors="replace")  # noqa: SIM115
        self.is_isolated = ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
        if self.is_isolated:
            NETWORK_NAMESPACES.mkdir(exist_ok=True)
            subprocess.run(["mount", "--make-rslave", "/"], check=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "netns", NETWORK_NAMESPACES], check=True)
        self.mounts_before = self.own_mounts()

    def find(self) -> list[str]:
        """Returns a description of each leftover."""
        mounts = (Path(it) for it in sorted(self.own_mounts() - self.mounts_before))
        return [
            *map(str, descendants()),
            *(f"network namespace {it.name}" for it in self.network_namespaces()),
            *(f"mount {it}" for it in mounts if it.parent != NETWORK_NAMESPACES),
            *(f"frozen cgroup {it}" for it in self.frozen_cgroups()),
        ]

    def own_mounts(self) -> set[str]:
        with open("/proc/self/mountinfo", errors="replace") as mountinfo:
            return mount_points(mountinfo) - mount_points(self.outer_mountinfo) - {str(NETWORK_NAMESPACES)}

    def network_namespaces(self) -> list[Path]:
        return sorted(NETWORK_NAMESPACES.iterdir()) if self.is_isolated else []

    def frozen_cgroups(self) -> list[Path]:
        """Returns the cgroups that have been frozen since the start, except those with only processes of other programs."""
        own = {process.pid for process in descendants()}
        found = []
        for cgroup in sorted(all_frozen_cgroups() - self.frozen_before):
            members = {int(pid) for directory, _, _ in os.walk(cgroup) for pid in read_text(f"{directory}/cgroup.procs").split()}
            if not members or members & own:
                found.append(cgroup)
        return found


def remove_empty_cgroups(cgroups: list[Path]) -> None:
    for cgroup in cgroups:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(directory)
