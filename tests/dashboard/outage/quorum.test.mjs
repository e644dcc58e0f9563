// The dashboard while the cluster has no quorum. The second host becomes the second manager, and its daemon is killed.

import assert from "node:assert/strict";

import { everyAddress } from "../addresses.mjs";
import { browserTest, createAccount, IMAGE, lab, openDashboard, screenshot, swarm, until, visit } from "../support.mjs";

browserTest("every page shows the last known state without a quorum, and offers no change", async (t) => {
  await swarm("node", "promote", "host-2");
  await until("host-2 votes", async () => /managers: 2 of 2 reachable, 2 needed/.test(await swarm("status").catch((failure) => failure.stdout)));
  const addresses = await everyAddress();
  t.after(() => swarm("service", "rm", "single-writer"));
  await swarm("service", "create", "--detach", "--no-resolve-image", "--once", "--name", "single-writer", IMAGE, "sleep", "inf");
  await until("its task runs", async () => (await swarm("service", "ls", "--filter", "name=single-writer")).includes("1/1"));
  const login = await openDashboard(t, "#/services", { token: await createAccount(t, "on-call", "admin") });
  const page = await openDashboard(t);
  await lab("kill", 2, "daemon");
  try {
    await page.getByRole("alert").filter({ hasText: /This picture is \d+ s old.*no leader/s }).waitFor();
    // An account cannot be checked, so its page keeps what it has.
    await login.getByRole("alert").filter({ hasText: /This picture is \d+ s old/ }).waitFor();
    assert.equal(await login.getByRole("link", { name: "shop_web" }).count(), 1);

    await page.reload();
    await page.getByRole("alert").filter({ hasText: "This is the last known state" }).waitFor();
    await page.getByRole("alert").filter({ hasText: /20 s stops the tasks.*single-writer/s }).waitFor();
    await page.getByRole("region", { name: "Problems" }).getByText("The swarm does not have a leader").waitFor();
    await visit(page, "#/services");
    await page.getByRole("row").filter({ hasText: "single-writer" }).filter({ hasText: "?/1" }).waitFor();
    for (const address of addresses) {
      await visit(page, address);
      await screenshot(page, `no-quorum${address}`);
      assert.doesNotMatch(await page.locator("#content").innerText(), /cannot be shown|Not available|Not found/, address);
      assert.equal(await page.locator("#content.stale").count(), 1, address);
      assert.deepEqual(await page.locator('#content button[aria-haspopup="dialog"]:enabled:not([aria-disabled="true"])').allInnerTexts(), [], address);
    }
  } finally {
    await lab("start", 2, "daemon");
    await until("there is a quorum", () => swarm("node", "ls").catch(() => false));
  }
  for (const tab of [page, login]) await tab.locator("#content:not(.stale)").waitFor();
});
