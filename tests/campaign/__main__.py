"""Plays cases of the fault campaign on the lab. LAB_NAME and LAB_STATE are the prefixes of the labs' names and directories.

Each lab runs PostgreSQL with failover, two replicas of an application before it, and on each host a `swarm.once` task that writes to
a shared directory. Clients on every host and outside record each response, by name, virtual IP, published port and route. Others
write to the database from its own host. PostgreSQL syncs each commit, and the application keeps each pooled connection until its
first error.

A case's name is a layout, then faults as TARGET-MANNER-ROLE-LENGTH and operations, joined by `+`. `@5` starts one after 5 s:
one-worker:deploy+host-killed-writer-30s@5. The role `writer` is the database's host. tests/campaign/cases.py has all layouts and
kinds. In the layout new-database, initdb is still running when the first standby copy is due.

kinds of fault:
  host-killed, -stopped      a power cut; an orderly shutdown
  host-hung                  all processes and the link stand still, but not the clock
  host-rebooted              an orderly shutdown, and a start at once
  host-reverted              a power cut, and a start at once from a snapshot of the disks that is 30 s old
  engine-killed, -stopped    the containers keep running; they end too
  engine-restarted           the containers end, and the engine starts at once
  firewall-reloaded          nft flush ruleset
  app-failing                all replicas of the application pass their probes, and respond with status 500
  swarm-*                    the daemon and all its helper processes
  daemon-slow, -full         the daemon runs for a fifth of each second; it can open no file
  links-*, link-*            the links to all other hosts; that to the host with the layout's next role
  disk-*                     all of the host's storage
  statedisk-*, datadisk-*    only the daemon's state; only the engine's data, with the volumes
  disk-full, -short          no space is left; 50 MiB are. A case is not played if the database goes on writing to a full disk
  disk-hung, -slow           writes block; they block for four fifths of each second
  disk-failing               reads and writes fail. The repair is a power cut and a file system check, recorded as host-killed

only in the layout four-hosts:
  failpoint-POINT=EFFECT     the daemon restarts with a failpoint of src/base/env/failpoints.rs, and at the end without it
  clock-*                    the daemon's clock is wrong
  links-down, -lossy         the link is down; 15 % of the frames are lost
  link-oneway                the frames to one host are lost

operations:
  deploy                     replaces the tasks of the application and of the share
  deploy-stop-first          replaces those of the application, and stops each first
  scale                      adds a replica and removes it
  drain, drain-writer        drains the host with the layout's first role; the database's host
  reboots, reboot-all        reboots all hosts in turn, each once the workload works again; all at once
  chaos                      six clients read and change objects through every manager, and a service is scaled all the time

rules, which judge the records by the injected faults, not by what the cluster believes:
  1 one writer    No task of a `swarm.once` slot confirms a write after its successor has. Rows are lost only with a host that was
                  lost abruptly for a lease, whose disk has failed, or that was put back to a snapshot, and only those that the
                  standby copy could not have. The reported loss is never too low, and at most one failover and one update of the
                  copy too high. A failover that loses nothing leaves no VOLUME-before-TIME.
  2 requests      A request fails only if its sender can reach no working replica, or just after a change. None fails without a fault.
  3 never worse   No service has fewer working replicas than doing nothing would have left it. No task stands still without a fault,
                  a brief fault replaces no replica, and no command stops the last one.
  4 progress      A task whose end is certain is replaced in the manual's time, if a node can start it. A command succeeds if a
                  quorum stands.
  5 status        If the route's clients have failed for a minute, `status` names the service and a message has been sent. If nothing
                  is broken, it is well. A rollback raises an alarm, and so does a volume that could not fail over, which is not Ready.
  6 consistency   No daemon panics. With chaos, the calls to the API are linearizable, the managers end with the same state, and no
                  container or address is left over.

In tests/failures, times.txt has the rules' deadlines, limits.txt their exceptions, and expected.txt the cases that are known to break
a rule. --judge with the directory of one case shows what the limits have excused. A failed case also keeps the daemons' logs.
"""
import argparse
import dataclasses
import math
import os
import re
import shutil
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import cases
from .history import History
from .lab import Lab
from .oracles import RULES, judge
from .pool import FAILED, NOT_PLAYED, PASSED, Pool, read_result
from .report import describe, violated_rules


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("scripts/campaign.sh", description=__doc__, allow_abbrev=False,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("names", nargs="*", metavar="CASE", help="such as two-workers:none, or one-worker:host-killed-writer-60s+deploy@5")
    add("--singles", action="store_true", help="every operation, and every kind of fault for every role")
    add("--all-layouts", action="store_true", help="with --singles: for every role in every layout")
    add("--seconds", type=positive, help="with --singles: the length of all faults")
    add("--scenarios", action="store_true", help="the cases that cases.py lists by name")
    add("--seeded", type=positive, default=0, metavar="N", help="N random cases: pairs, other lengths, deploys, drains and scaling")
    add("--chaos", type=positive, default=0, metavar="N", help="N random cases of failpoints and brief faults, with clients of the API")
    add("--seed", type=int, default=1, help="the seed of the first random case (default: 1)")
    add("--only", default="", metavar="REGEX", help="only the cases whose names contain a match")
    add("--list", action="store_true", help="print the names of the cases instead of playing them")
    add("--labs", type=positive, default=3, help="the number of labs side by side; one fewer for chaos (default: 3)")
    add("--minutes", type=positive, default=math.inf, help="start no case that would end later")
    add("--out", type=Path, default=Path("/var/tmp/swarm-campaign-results"), help="the directory for results (default: %(default)s)")
    add("--resume", action="store_true", help="leave out the cases that have passed or failed there")
    add("--rule", type=int, action="append", choices=RULES, help="judge only by this rule; repeatable")
    add("--judge", type=Path, nargs="+", metavar="DIR", help="judge the histories below these directories again, without a lab")
    return parser


def select(options: argparse.Namespace) -> list[cases.Case]:
    selected = [cases.parse(it) for it in options.names]
    for case in cases.singles(all_layouts=options.all_layouts) if options.singles else []:
        faults = tuple(dataclasses.replace(it, seconds=options.seconds or it.seconds) for it in case.faults)
        selected.append(dataclasses.replace(case, faults=faults))
    selected += [cases.parse(it) for it in cases.SCENARIOS if options.scenarios]
    selected += [cases.chaos(options.seed + it) for it in range(options.chaos)]
    selected += [cases.seeded(options.seed + it) for it in range(options.seeded)]
    return [it for it in dict.fromkeys(selected) if re.search(options.only, str(it))]


def judge_again(directories: list[Path], rules: list[int]) -> bool:
    paths, failed = [path for it in directories for path in sorted(it.rglob("history"))], 0
    for history in map(History.load, paths):
        findings = judge(history, rules)
        print(describe(history, findings, verbose=len(paths) == 1))
        failed += bool(violated_rules(findings))
    print(f"campaign: {len(paths)} histories judged: {len(paths) - failed} passed, {failed} failed")
    return bool(paths) and not failed


def play(selected: list[cases.Case], rules: list[int], options: argparse.Namespace) -> bool:
    waiting = [it for it in selected if not (options.resume and read_result(options.out, it) in (PASSED, FAILED))]
    for case in waiting:
        shutil.rmtree(options.out / str(case), ignore_errors=True)
    deadline = time.time() + 60 * options.minutes
    name, state = os.environ.get("LAB_NAME", "swc"), os.environ.get("LAB_STATE", "/var/tmp/swarm-campaign")
    labs = [Lab(f"{name}{it}", Path(f"{state}{it}").resolve(), Path(os.environ["SWARM_BIN"]).resolve()) for it in range(options.labs)]
    # Chaos has more hosts and clients. On a saturated machine, too few of its calls get a response to prove anything.
    for is_chaos, used in (True, labs[1:] or labs), (False, labs):
        pool = Pool([it for it in waiting if cases.LAYOUTS[it.layout].is_for_chaos == is_chaos], rules, options.out, deadline)
        with ThreadPoolExecutor(len(used)) as threads:
            list(threads.map(pool.work, used))
    results = {it: read_result(options.out, it) for it in selected}
    for case, result in results.items():
        if result in (FAILED, NOT_PLAYED):
            print(f"{result}: scripts/campaign.sh {case}")
    count = Counter(results.values())
    print(f"campaign: {count[PASSED] + count[FAILED]} of {len(selected)} cases ran: {count[PASSED]} passed, {count[FAILED]} failed; "
          f"{count[NOT_PLAYED]} could not be played, {count[None]} are left for --resume")
    return count[PASSED] > 0 and count[FAILED] + count[NOT_PLAYED] == 0


def main() -> bool:
    parser = make_parser()
    options = parser.parse_intermixed_args()
    rules = options.rule or list(RULES)
    if options.judge:
        return judge_again(options.judge, rules)
    try:
        selected = select(options)
    except (ValueError, re.error) as error:
        parser.error(str(error))
    if not selected:
        parser.error("no case is selected: name one, or pass --singles, --scenarios, --seeded or --chaos")
    if not options.list:
        return play(selected, rules, options)
    seconds = sum(it.expected_seconds for it in selected) / min(options.labs, len(selected))
    print(*selected, sep="\n")
    print(f"campaign: {len(selected)} cases, about {seconds / 60:.0f} minutes", file=sys.stderr)
    return True


sys.exit(0 if main() else 1)
