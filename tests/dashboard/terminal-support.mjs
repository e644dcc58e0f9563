// Helpers for the tests of the terminal.

import { swarm } from "./support.mjs";

/** Clicks Connect on the terminal's tab, and waits for the shell. */
export async function connect(page, shell = "sh") {
  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await page.getByText(`connected to ${shell}`).waitFor();
}

/** Waits until the terminal shows a text. */
export const shows = (page, text) => page.frameLocator("iframe").locator(".xterm-rows", { hasText: text }).waitFor();

/** Types a command into the focused terminal. */
export async function enter(page, line) {
  await page.keyboard.insertText(line);
  await page.keyboard.press("Enter");
}

/** Returns the command lines of the live processes in a task, apart from the command that lists them. */
export async function processes(task) {
  const lines = (await swarm("exec", task, "--", "ps", "-o", "stat,args")).split("\n").slice(1);
  return lines.filter((line) => !line.startsWith("Z") && !line.includes("stat,args")).map((line) => line.replace(/^\S+\s+/, ""));
}
