"""A virtual machine with the Debian package installed. It is emulated, so that it needs no KVM, and never changes the images."""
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
    # A machine that is put back to its snapshot uses the same ports again.
    Path("/proc/sys/net/ipv4/tcp_max_tw_buckets").write_text("0")


class Machine:
    def __init__(self, number: int) -> None:
        self.name, self.address = f"host-{number}", f"10.98.0.{number}"
        self.files = Path(os.environ["VM_FILES"])
        self._tap, self._mac = f"tap{number}", f"52:54:00:00:00:0{number}"
        run("sh", "-ec", f"ip tuntap add {self._tap} mode tap; ip link set {self._tap} master lan up")
        self._disks = {it: self.files / f"{self.name}-{it}.qcow2" for it in ("system", "data")}
        for image, disk in self._disks.items():
            run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", self.files / f"{image}.img", disk)
        self._start()

    def _start(self, *options: str) -> None:
        self._process = subprocess.Popen([
            "qemu-system-x86_64", "-accel", "tcg", "-cpu", "max,-la57,-avx2,-avx", "-m", "1024", "-qmp", "stdio", "-no-shutdown",
            "-display", "none", "-serial", f"file:{self.files / self.name}.log", "-device", "virtio-rng-pci", *options,
            "-kernel", self.files / "kernel", "-initrd", self.files / "initrd", "-append",
            f"root=/dev/vda rw console=ttyS0 mitigations=off systemd.firstboot=off systemd.hostname={self.name}",
            *(word for it in self._disks.values() for word in ("-drive", f"file={it},format=qcow2,if=virtio,cache=unsafe")),
            "-nic", f"tap,ifname={self._tap},script=no,downscript=no,model=virtio-net-pci,mac={self._mac}",
        ], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._request("qmp_capabilities", {})

    def _quit(self) -> None:
        self._process.communicate(json.dumps({"execute": "quit"}) + "\n")

    def load(self, snapshot: str) -> None:
        """Leaves the machine stopped at a snapshot. That takes a new emulator, since a running one never sets the CPU's clock back."""
        self._quit()
        self._start("-S", "-loadvm", snapshot)
        self.set_isolated(False)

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

    def describe(self) -> str:
        """Returns what helps to understand a failure."""
        if not self.is_on():
            return f"{self.name} is off"
        try:
            return self.run("exec 2>&1; hostname; timeout 30 swarm status || true; journalctl --unit swarm --lines 40 --output cat")
        except (CommandError, subprocess.TimeoutExpired) as error:
            return f"{self.name}: {error}"

    def remove(self) -> None:
        self._quit()
        for disk in self._disks.values():
            disk.unlink()
