import assert from "node:assert/strict";

import { IMAGE, browserTest, checkView, deployStack, editorText, fileEditor, openDashboard, until } from "../support.mjs";

const FILE = `# The shop.
services:
  web:
    image: ${IMAGE}
    command: "sleep 1000"
    stop_signal: SIGKILL
`;

browserTest("the editor has colours, and an error stays at its line until the line is edited", async (t) => {
  const page = await openDashboard(t, "#/new-stack?name=editor&keep-tags=true"), editor = fileEditor(page);
  await checkView(page, "editor-empty");
  await editor.fill(`${FILE}    deploy: {replicas: <b>many</b>}\n`);
  const colour = (text) => editor.getByText(text).evaluate((it) => getComputedStyle(it).color);
  await until("there are four colours", async () => new Set(await Promise.all(["# The shop.", "services", "sleep 1000", "SIGKILL"].map(colour))).size === 4);

  await page.getByRole("button", { name: "Plan" }).click();
  const message = editor.locator(".has-error + .line-error");
  assert.match(await message.textContent(), /replicas/);
  await checkView(page, "editor-error");
  await editor.press("Control+Home");
  await page.keyboard.type("# a/b\n");
  assert.match(await editor.locator(".has-error").textContent(), /replicas/);
  await page.getByRole("button", { name: "Line 7" }).press("Enter");
  await page.keyboard.press("Delete");
  await message.waitFor({ state: "detached" });
  assert.equal(await editorText(page), `# a/b\n${FILE}\n`);
  for (let round = 0; round < 20; round += 1) {
    await editor.fill(`# ${round}\n${FILE}`);
    assert.equal(await editorText(page), `# ${round}\n${FILE}`);
  }
  await page.keyboard.press("Tab");
  assert.equal(await page.locator(".file-text-area:focus-within").count(), 0);
});

browserTest("an edit of a long file keeps its other lines and its line endings", async (t) => {
  const file = (FILE + "# Größe\tin cm\n".repeat(10000)).replaceAll("\n", "\r\n");
  await deployStack(t, "editor", file, "--detach");
  const page = await openDashboard(t, "#/stacks/editor/file");
  await fileEditor(page).press("Control+End");
  await page.keyboard.type("# end\n");
  const request = page.waitForRequest(/\/plan$/);
  await page.getByRole("button", { name: "Plan" }).click();
  assert.ok((await request).postDataJSON().Files[0].Text === `${file}# end\r\n`);
});

browserTest("a renamed service with a volume is deployed only without its old self", async (t) => {
  const file = `${FILE}    volumes: [data:/data]\nvolumes: {data: }\n`;
  await deployStack(t, "renamed", file);
  const page = await openDashboard(t, "#/stacks/renamed/file?keep-tags=true");
  await fileEditor(page).fill(file.replace("web:", "site:"));
  await page.getByRole("button", { name: "Plan" }).click();
  await page.getByText(/beside renamed_web.*choose “Plan without renamed_web”.*swarm service rm renamed_web/).waitFor();
  await page.getByRole("button", { name: "Plan without renamed_web" }).click();
  const dialog = page.getByRole("dialog");
  assert.ok(await dialog.getByLabel(/Remove the services that are not in the file/).isChecked());
  await dialog.getByRole("button", { name: "Deploy" }).click();
  await dialog.getByText("The stack renamed is deployed.").waitFor({ timeout: 60000 });
  assert.match(await dialog.textContent(), /Removing service renamed_web\s+Creating service renamed_site/);
});
