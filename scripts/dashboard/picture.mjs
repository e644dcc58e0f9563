// `dashboard/picture.mjs CERTIFICATE FOLDER`: deploys a stack three times, sends it requests, and saves pictures of the overview and
// of a form. scripts/dashboard/picture.sh runs it.

import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

import { button, closeBrowser, newContext, startDashboard, swarm, visit } from "../../tests/dashboard/support.mjs";

const [certificate, folder] = process.argv.slice(2);
/** Long enough for two samples of the usage and the connections. */
const TRAFFIC_MS = 25000;

await swarm("secret", "create", "--label", "swarm.certificate=own", "shop.test", certificate);
for (const version of ["1", "2", "3"]) {
  process.env.VERSION = version;
  await swarm("stack", "deploy", "--resolve-image", "never", "--compose-file", "tests/dashboard/fixture/shop.yml", "shop");
}
const requests = setInterval(() => execFile("curl", ["--insecure", "--resolve", "shop.test:443:10.99.0.1", "https://shop.test/"]), 500);
await sleep(TRAFFIC_MS);

const dashboard = await startDashboard();
try {
  const page = await (await newContext([], { viewport: { width: 1440, height: 900 }, deviceScaleFactor: 1.25 })).newPage();
  await page.goto(dashboard.url);
  await page.locator(".task-cell").first().waitFor();
  await visit(page, "#/");
  await page.screenshot({ path: `${folder}/dashboard.png`, fullPage: true });

  await page.emulateMedia({ colorScheme: "dark" });
  await visit(page, "#/stacks/shop/domains");
  await button(page, "Edit the domains of shop_web").click();
  await page.getByLabel("Redirect from").fill("http://www.shop.test");
  await button(page, "Review").click();
  await page.getByLabel("Changes of shop_web").waitFor();
  await page.screenshot({ path: `${folder}/dashboard-form.png` });
} finally {
  clearInterval(requests);
  dashboard.child.kill();
  await closeBrowser();
}
