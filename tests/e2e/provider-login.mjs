// A browser's login through the OIDC provider that provider.rs has started and added as `corp`.

import assert from "node:assert/strict";

import { browserTest, MANAGER_URL, newContext } from "../dashboard/support.mjs";

/** Opens an address in a new browser profile, and logs in at the provider. */
async function logIn(t, user, address) {
  const problems = [];
  const context = await newContext(problems);
  t.after(async () => {
    await context.close();
    assert.deepEqual(problems, []);
  });
  // The provider's pages refer to fonts on the internet.
  await context.route((url) => url.hostname !== new URL(MANAGER_URL).hostname, (route) => route.abort());
  const page = await context.newPage();
  await page.goto(`${MANAGER_URL}/ui/${address}`);
  await page.getByRole("link", { name: "Log in with corp" }).click();
  await page.locator('[name="login"]').fill(user);
  await page.locator('[name="password"]').fill("any");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Continue" }).click();
  return page;
}

browserTest("a user returns from the provider to the address that was opened", async (t) => {
  const page = await logIn(t, "boss", "#/nodes");
  await page.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
  await page.getByRole("navigation", { name: "Main" }).getByText("corp:boss@example.com").waitFor();
  assert.equal(page.url(), `${MANAGER_URL}/ui/#/nodes`);
});

browserTest("a user without a grant is told why the login has failed", async (t) => {
  const page = await logIn(t, "guest", "");
  await page.getByText("no grant matches").waitFor();
});
