"""Tests on virtual machines, which have what the lab lacks: cgroup v2, systemd's units, and real reboots. `scripts/stages/vm.sh` runs them.

They judge by the order in which writes were confirmed, and by no deadline: the machines are emulated, and ten times slower.
"""
