// What the tests of the log viewer share.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { IMAGE } from "./support.mjs";

/** Returns a stack file with a service for each shell script. */
export const stackFile = (scripts) => JSON.stringify({
  services: Object.fromEntries(Object.entries(scripts).map(([name, script]) =>
    [name, { image: IMAGE, stop_signal: "SIGKILL", command: ["sh", "-c", script.replaceAll("$", "$$$$")] }])),
});

/** Asserts that the lines are numbers without a gap or a repetition. */
export const assertConsecutive = (numbers) => assert.deepEqual(numbers.map(Number), numbers.map((_, index) => Number(numbers[0]) + index));

/** Downloads the loaded lines, and returns their texts. */
export async function downloadedTexts(page) {
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  return (await readFile(await download.path(), "utf8")).trimEnd().split("\n").map((line) => line.split(" | ")[1]);
}
