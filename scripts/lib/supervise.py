#!/usr/bin/env python3
"""Runs a command within limits of time and memory, and removes whatever it leaves behind.

The command is stopped when it passes a limit, when the machine has less than 512 MiB of memory left, on Ctrl-C, and when the
caller exits. A command that ends by itself must leave no process, network namespace, mount or frozen cgroup.

    scripts/lib/supervise.py --minutes 20 --memory-gib 12 cargo test --test e2e -- --test-threads=1 failover::

The command has its own mount namespace, so `ip netns` and `lab.sh exec` in another shell do not see its lab. Prefix them with
`nsenter --mount --wd --target PID`, for one of its processes. A script that creates files or daemons calls `register_cleanup` of
cleanup.sh, so that they are removed even if it dies.

Exit status: the command's; 123 if it succeeded but left something; 124 out of time; 125 out of memory; 128 + N after signal N.
"""

import argparse
import contextlib
import ctypes
import math
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import IO

# Keeps __pycache__ out of the checkout.
sys.dont_write_bytecode = True
from leftovers import LeftoverTracker, Process, descendants, read_text, remove_empty_cgroups  # noqa: E402

MIB = 1 << 20
GIB = 1 << 30
MEMORY_RESERVE = 512 * MIB
STATUS_LEFTOVERS, STATUS_OUT_OF_TIME, STATUS_OUT_OF_MEMORY = 123, 124, 125
POLL_SECONDS = 0.1
# Reading all processes takes milliseconds, which a benchmark would notice at every poll.
MEMORY_POLL_SECONDS = 1
# The time for the command to exit on SIGTERM, and for its processes to exit after it.
GRACE_SECONDS = 10
CLEANUP_TIMEOUT_SECONDS = 300
# SIGHUP stays ignored under nohup.
STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM] + ([] if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else [signal.SIGHUP])
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


@dataclass(frozen=True)
class Stop:
    """Why a command must be stopped."""

    status: int
    message: str


def prctl(option: int, value: int) -> None:
    ctypes.CDLL(None).prctl(option, ctypes.c_ulong(value), 0, 0, 0)


def available_memory() -> int:
    kib = {line.split(":")[0]: int(line.split()[1]) for line in read_text("/proc/meminfo").splitlines()}
    return (kib["MemAvailable"] + kib["SwapFree"]) * 1024


def largest(processes: list[Process]) -> str:
    sizes = sorted(((it.memory(), it.name) for it in processes), reverse=True)
    return "Largest processes: " + ", ".join(f"{name} {size // MIB} MiB" for size, name in sizes[:5]) + "."


class Supervisor:
    """The parent of the command, and of every process that the command orphans."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.signal = 0
        self.peak_memory = 0
        self.pid = 0
        self.status: int | None = None

    def run(self) -> int:
        for number in STOP_SIGNALS:
            signal.signal(number, lambda received, _: setattr(self, "signal", received))
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
        prctl(PR_SET_CHILD_SUBREAPER, 1)
        tracker = LeftoverTracker()
        with tempfile.TemporaryDirectory(prefix="supervise-") as cleanups:
            os.environ["SUPERVISE_CLEANUPS"] = cleanups
            try:
                return self.run_command(tracker)
            finally:
                self.clean_up(Path(cleanups), tracker)

    def run_command(self, tracker: LeftoverTracker) -> int:
        command = self.options.command
        self.pid = os.posix_spawnp(command[0], command, os.environ, setsid=True, setsigdef=[signal.SIGPIPE, signal.SIGXFSZ])
        if stop := self.watch():
            self.stop_command(stop)
            return stop.status
        if self.options.memory_gib:
            self.say(f"peak memory {self.peak_memory / GIB:.1f} GiB of {self.options.memory_gib:g} GiB")
        self.wait_until(lambda: not tracker.find())
        leftovers = tracker.find()
        if leftovers:
            self.say("left behind, and removed now:" + "".join(f"\n  {it}" for it in leftovers))
        return self.status or (STATUS_LEFTOVERS if leftovers else 0)

    def watch(self) -> Stop | None:
        """Waits until the command has exited or must be stopped."""
        minutes, gib, advice = self.options.minutes, self.options.memory_gib, self.options.advice
        began = measured = time.monotonic()
        while not self.has_exited():
            now = time.monotonic()
            if self.signal:
                return Stop(128 + self.signal, "interrupted: removing what it has started")
            if available_memory() < MEMORY_RESERVE:
                problem = f"stopped: the machine has less than {MEMORY_RESERVE // MIB} MiB of memory left."
                return Stop(STATUS_OUT_OF_MEMORY, f"{problem} {largest(descendants())} End other programs, or set CARGO_BUILD_JOBS=1.")
            if minutes and now - began > minutes * 60:
                processes = "".join(f"\n{'  ' * it.depth}{it}" for it in descendants() if it.session == self.pid)
                problem = f"stopped: not finished within the limit of {minutes:g} minutes. {advice}".strip()
                return Stop(STATUS_OUT_OF_TIME, f"{problem} Its processes:{processes}")
            if gib and now - measured > MEMORY_POLL_SECONDS:
                measured = now
                self.peak_memory = max(self.peak_memory, sum(it.memory() for it in descendants()))
                if self.peak_memory > gib * GIB:
                    problem = f"stopped: it uses {self.peak_memory / GIB:.2f} GiB of memory, and the limit is {gib:g} GiB."
                    return Stop(STATUS_OUT_OF_MEMORY, f"{problem} {largest(descendants())} {advice}")
            time.sleep(POLL_SECONDS)
        return None

    def stop_command(self, stop: Stop) -> None:
        """Ends the command's session. Daemons have their own, so that the registered cleanups can stop them in order."""
        # Without memory, there is no time for a graceful shutdown.
        self.signal_session(signal.SIGKILL if stop.status == STATUS_OUT_OF_MEMORY else signal.SIGTERM)
        self.say(stop.message)
        self.wait_until(self.has_exited)
        # A lab host cannot exit before its paused containers, which are in other sessions, so only clean_up waits.
        self.signal_session(signal.SIGKILL)

    def signal_session(self, number: signal.Signals) -> None:
        for process in descendants():
            if process.session == self.pid:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process.pid, number)

    def clean_up(self, cleanups: Path, tracker: LeftoverTracker) -> None:
        for script in sorted(cleanups.iterdir()):
            with tempfile.TemporaryFile("w+", errors="replace") as output:
                command = ["timeout", "--signal=KILL", str(CLEANUP_TIMEOUT_SECONDS), "bash", "-c", read_text(script)]
                if not self.succeeds(command, output):
                    output.seek(0)
                    self.say(f"a cleanup failed: {command[-1]}{output.read()}")
        # The cgroups are listed first, because only their processes show that they belong to the command.
        frozen = tracker.frozen_cgroups()
        while (processes := descendants()) and self.kill(processes):
            pass
        self.reap_children()
        remove_empty_cgroups(frozen)

    def kill(self, processes: list[Process]) -> bool:
        """Kills processes, frozen ones too, and returns whether all have exited."""
        script = '. "$0"; kill_processes "$1" echo "${@:2}"'
        command = ["bash", "-c", script, str(Path(__file__).with_name("cleanup.sh")), self.options.name]
        return self.succeeds(command + [str(it.pid) for it in processes], sys.stderr)

    def succeeds(self, command: list[str], output: IO[str]) -> bool:
        """Runs a command, and reaps orphans meanwhile: a PID namespace cannot end while one of its processes is a zombie."""
        redirections = [(os.POSIX_SPAWN_DUP2, output.fileno(), target) for target in (1, 2)]
        pid = os.posix_spawnp(command[0], command, os.environ, file_actions=redirections)
        while (child := os.wait())[0] != pid:
            pass
        return child[1] == 0

    def has_exited(self) -> bool:
        self.reap_children()
        return self.status is not None

    def reap_children(self) -> None:
        with contextlib.suppress(ChildProcessError):
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                if child[0] == self.pid:
                    self.status = shell_status(child[1])

    def wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + GRACE_SECONDS
        while not condition() and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            self.reap_children()

    def say(self, message: str) -> None:
        # The terminal or the reader of a pipe may be gone, and the cleanup must go on.
        with contextlib.suppress(OSError):
            os.write(sys.stderr.fileno(), f"{self.options.name}: {message.strip()}\n".encode(errors="replace"))


def shell_status(wait_status: int) -> int:
    code = os.waitstatus_to_exitcode(wait_status)
    return code if code >= 0 else 128 - code


def positive_number(text: str) -> float:
    with contextlib.suppress(ValueError):
        if 0 < float(text) < math.inf:
            return float(text)
    raise argparse.ArgumentTypeError(f"expected a positive number, found '{text}'")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="supervise", help="the prefix of messages")
    parser.add_argument("--minutes", type=positive_number, help="the time limit")
    parser.add_argument("--memory-gib", type=positive_number, help="the limit for the anonymous memory of all processes together")
    parser.add_argument("--advice", default="", help="what to tell the user when a limit is passed")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.command[:1] == ["--"]:
        del options.command[0]
    if not options.command:
        parser.error("missing command")
    if not shutil.which(options.command[0]):
        parser.error(f"command not found: {options.command[0]}")
    return options


def main() -> int:
    options = parse_options()
    signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    # The supervisor is a child in a session of its own, so that it cleans up even if the caller's process group gets SIGKILL.
    child = os.fork()
    if child == 0:
        prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        os.setsid()
        return Supervisor(options).run()
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _: os.kill(child, received))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    return shell_status(os.waitpid(child, 0)[1])


if __name__ == "__main__":
    sys.exit(main())
