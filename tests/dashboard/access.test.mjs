// The pages for secrets, configs, activity and access.

import assert from "node:assert/strict";
import { accessibilityProblems, browserTest, dialogRemoved, openDashboard, screenshot, swarm, visit } from "./support.mjs";

const click = (scope, name) => scope.getByRole("button", { name, exact: true }).click();

/** Confirms the open dialog, and waits until it has closed. */
async function confirm(page, label) {
  await click(page.getByRole("dialog"), label);
  await dialogRemoved(page);
}

browserTest("secrets and configs show their consumers, and are created and removed with events and audit records", async (t) => {
  const name = `access_page_${Date.now()}`, markup = "<img src=x onerror=alert(1)> grüße";
  t.after(() => swarm("config", "rm", name).catch(() => {}));
  const page = await openDashboard(t, "#/secrets/shop_db-password"), dialog = page.getByRole("dialog");
  await page.getByRole("group", { name: "Consumers" }).getByRole("link", { name: "shop_db", exact: true }).waitFor();
  assert.match(await page.getByRole("button", { name: "Remove" }).getAttribute("title"), /while containers use it/);

  await visit(page, "#/configs");
  await click(page, "Create a config");
  await dialog.getByLabel("Name").fill(name);
  await dialog.getByLabel("Content").fill(markup);
  await confirm(page, "Create");
  assert.equal(await page.getByRole("group", { name: `Content of ${name}` }).textContent(), markup);
  assert.ok((await swarm("config", "inspect", "--pretty", name)).endsWith(markup));
  await click(page, "Remove");
  await dialog.getByText(`swarm config rm ${name}`).waitFor();
  await dialog.getByLabel("to confirm").fill(name);
  await confirm(page, "Remove");
  await assert.rejects(swarm("config", "inspect", name));

  await visit(page, `#/activity?filter=${name}`);
  await page.getByText(`Config ${name} was removed`, { exact: true }).waitFor();
  await swarm("config", "create", name, "-", { input: "again" });
  await page.getByText(`Config ${name} was created`, { exact: true }).nth(1).waitFor();

  await visit(page, `#/activity/audit?what=config&name=${name}`);
  const sentences = await page.locator(".sentence").allInnerTexts();
  assert.deepEqual(sentences.map((text) => text.trim()), ["created", "removed", "created"].map((verb) => `root ${verb} the config ${name}`));
  await click(page, "Verify");
  await page.getByText("The audit log is intact").waitFor();
  await page.locator(".audit-time").first().click();
  await page.getByText("the manager's local socket").waitFor();
});

browserTest("an admin adds an account whose token works at once, and is warned before a lockout", async (t) => {
  const name = "access-anna";
  t.after(() => swarm("user", "rm", name).catch(() => {}));
  const page = await openDashboard(t, "#/access"), dialog = page.getByRole("dialog");
  await click(page, "Add an account");
  await dialog.getByLabel("Name").fill(name);
  await confirm(page, "Add");
  await click(page, "Grant a role");
  await dialog.getByLabel("Scope").selectOption("stack");
  await dialog.getByLabel("Stack", { exact: true }).fill("broken");
  await dialog.getByText(`swarm grant ${name} viewer --stack broken`).waitFor();
  await confirm(page, "Grant");
  await click(page, "Create a token");
  await click(dialog, "Create");
  const token = await dialog.locator(".new-token").textContent();
  await screenshot(page, "new token");
  assert.deepEqual(await accessibilityProblems(page), []);
  await confirm(page, "Close");
  const kept = await page.evaluate(() => JSON.stringify([location.href, localStorage, sessionStorage, document.body.innerHTML]));
  assert.ok(!kept.includes(token));

  const own = await openDashboard(t, "#/access", { token });
  assert.match(await own.getByRole("group", { name: "Your roles" }).innerText(), /viewer\s+stack broken/);
  await visit(own, "#/secrets");
  await own.getByText("No secrets yet").waitFor();
  assert.match(await own.getByRole("button", { name: "Create a secret" }).getAttribute("title"), /role deployer/);

  await swarm("grant", name, "admin");
  await own.reload();
  await visit(own, `#/access/accounts/${name}`);
  await own.getByText("from 10.99.0.").waitFor();
  await own.getByRole("button", { name: "Remove the token" }).click();
  await own.getByText("You may lock yourself out").waitFor();
  await screenshot(own, "lockout");
  await click(own.getByRole("dialog"), "Remove");
  await own.getByLabel("Token", { exact: true }).waitFor();
  assert.equal(await swarm("token", "ls", "--quiet", name), "");
});
