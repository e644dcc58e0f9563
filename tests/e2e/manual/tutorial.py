#!/usr/bin/env -S python3 -B
"""Runs the commands of the tutorial and of the texts that continue it, in a bare lab of three hosts, with Miniflux and PostgreSQL.

Every command must succeed, and print the lines that the page shows below it. `checks.sh` verifies what the text promises.
"""

import subprocess
import sys

from steps import HERE, LAB, Step, read, run, steps_of

# These run before the tutorial adds two hosts.
SEQUELS = ["deploying/secrets.md#Changing a database's password", "deploying/staging.md"]

# The function of checks.sh that runs after the first command with this text, in this order.
CHECKS = [
    ("swarm init", "use_test_ca"),
    ("printenv ADMIN_PASSWORD", "admin_logs_in"),
    ("stack rollback", "update_is_undone"),
    ("volume restore news_db", "admin_logs_in"),
    ("alert test", "test_message_arrived"),
    ("printenv LOG_LEVEL", "failed_commit_is_reported"),
    ("secret set", "new_password_lasts"),
    ("volume restore staging_db", "staging_has_the_accounts_and_its_own_password"),
    ("git check news", "release_is_deployed_behind_the_pause"),
    ("route resume", "admin_logs_in"),
    ("volume copy", "every_host_serves"),
    ("volume use", "site_is_back"),
    ("stack rm news", "volumes_and_secrets_stay"),
]


def main() -> None:
    """An argument continues in a lab that is set up, at the first command with that text."""
    steps = list(steps_of(read("getting-started/tutorial.md")))
    more_hosts = next(index for index, step in enumerate(steps) if "node add" in step.command)
    steps[more_hosts:more_hosts] = [step for page in SEQUELS for step in steps_of(read(page))]
    position = 0
    for text, check in CHECKS:
        position = next(index for index in range(position, len(steps)) if text in steps[index].command) + 1
        steps.insert(position, Step(f"{HERE}/checks.sh {check}"))
    if len(sys.argv) > 1:
        del steps[: next(index for index, step in enumerate(steps) if sys.argv[1] in step.command)]
    else:
        subprocess.run([HERE / "setup.sh", "postgres:17", "miniflux/miniflux"], check=True)
    for step in steps:
        if "volume use" in step.command:
            subprocess.run([LAB, "stop", "1"], check=True)
            run(Step(f"{HERE}/checks.sh lost_host_is_reported"))
        run(step)


if __name__ == "__main__":
    main()
