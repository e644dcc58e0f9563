// Sessions in several tabs, and an account without a role.

import { browserTest, createAccount, openDashboard, swarm } from "../support.mjs";

const loginForm = (page) => page.getByRole("heading", { name: "Log in to swarm" });

browserTest("logging out and in applies to all tabs and keeps their addresses", async (t) => {
  const token = await createAccount(t, "server-ben", "viewer");
  const page = await openDashboard(t, "#/nodes", { token });
  const other = await page.context().newPage();
  await other.goto(page.url().replace("#/nodes", "#/stacks"));
  await other.getByRole("heading", { level: 1, name: "Stacks" }).waitFor();
  await page.getByRole("button", { name: "Log out" }).click();
  await Promise.all([page, other].map((tab) => loginForm(tab).waitFor()));

  await page.getByLabel("Token").fill("swt_wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").waitFor();
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
  await other.getByRole("heading", { level: 1, name: "Stacks" }).waitFor();
});

browserTest("an account that loses its last role sees no more data, and another can log in", async (t) => {
  const page = await openDashboard(t, "#/services", { token: await createAccount(t, "server-cleo", "viewer") });
  // The API port stays open only while some account can use it.
  await createAccount(t, "server-other", "viewer");
  await swarm("revoke", "server-cleo", "viewer");
  await page.getByRole("alert").getByText("swarm grant server-cleo viewer").waitFor();
  await page.reload();
  await loginForm(page).waitFor();
});
