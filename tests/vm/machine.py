"""A virtual machine with the Debian package installed. It is emulated, so that it needs no KVM, and its disks are temporary."""
import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

GATEWAY = "10.98.0.254"
PATIENCE_SECONDS = 400
SSH_OPTIONS = ["BatchMode=yes", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=ERROR", "ConnectTimeout=20"]


class CommandError(Exception):
    pass


def run(*command: object, source: Path = Path(os.devnull)) -> str:
    words = [str(it) for it in command]
    with source.open("rb") as stdin:
        done = subprocess.run(words, stdin=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    if done.returncode:
        raise CommandError(f"{words[-1]}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline, error = time.monotonic() + PATIENCE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except CommandError as failure:
            error = f": {failure}"
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting until {what}{error}")


def create_network() -> None:
    """Creates the machines' bridge, in the network namespace of the tests."""
    run("sh", "-ec", f"ip link add lan type bridge; ip address add {GATEWAY}/24 dev lan; ip link set lan up; ip link set lo up")


class Machine:
    def __init__(self, number: int) -> None:
        self.name, self.address = f"host-{number}", f"10.98.0.{number}"
        self.files = Path(os.environ["VM_FILES"])
        self._tap = f"tap{number}"
        run("sh", "-ec", f"ip tuntap add {self._tap} mode tap; ip link set {self._tap} master lan up")
        self._process = subprocess.Popen([
            "qemu-system-x86_64", "-accel", "tcg", "-cpu", "max,-la57,-avx2,-avx", "-m", "1024", "-qmp", "stdio", "-no-shutdown",
            "-display", "none", "-serial", f"file:{self.files / self.name}.log", "-device", "virtio-rng-pci", "-snapshot",
            "-kernel", self.files / "kernel", "-initrd", self.files / "initrd", "-append",
            f"root=/dev/vda rw console=ttyS0 mitigations=off systemd.firstboot=off systemd.hostname={self.name}",
            *(word for it in ("system", "data") for word in ("-drive", f"file={self.files / it}.img,format=raw,if=virtio")),
            "-nic", f"tap,ifname={self._tap},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{number}",
        ], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._request("qmp_capabilities", {})

    def _request(self, command: str, arguments: dict[str, str]) -> str:
        assert self._process.stdin and self._process.stdout
        print(json.dumps({"execute": command, "arguments": arguments}), file=self._process.stdin, flush=True)
        for line in self._process.stdout:
            response = json.loads(line)
            if "return" in response:
                return str(response["return"])
            if "error" in response:
                raise CommandError(f"{command}: {response['error']}")
        raise CommandError(f"the emulator of {self.name} has exited")

    def control(self, *commands: str) -> None:
        """Runs commands of QEMU's monitor, which print nothing if they succeed."""
        for command in commands:
            if error := self._request("human-monitor-command", {"command-line": command}):
                raise CommandError(f"{command}: {error}")

    def run(self, script: str, source: Path = Path(os.devnull)) -> str:
        options = [f"-o{it}" for it in SSH_OPTIONS]
        return run("ssh", "-F", os.devnull, "-i", self.files / "key", *options, f"root@{self.address}", f"set -e; {script}", source=source)

    def install(self) -> None:
        wait_until(f"{self.name} has started", lambda: self.run("docker info"))
        self.run("cat >/tmp/swarm.deb; dpkg --force-unsafe-io --install /tmp/swarm.deb", next(self.files.glob("package/*.deb")))
        self.run("docker import - writer", self.files / "busybox.tar")

    def is_on(self) -> bool:
        return "running" in self._request("human-monitor-command", {"command-line": "info status"})

    def set_isolated(self, is_isolated: bool) -> None:
        """Machines that are isolated reach the tests, but not each other."""
        run("bridge", "link", "set", "dev", self._tap, "isolated", "on" if is_isolated else "off")

    def remove(self) -> None:
        self._process.kill()
        self._process.communicate()
