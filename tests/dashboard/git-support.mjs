// A git server beside the lab's hosts: `git http-backend` behind Node's HTTP server.

import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

/** The address at which the lab's hosts reach the tests. */
export const TEST_ADDRESS = "10.99.0.254";

function runBackend(root, request, response) {
  const { pathname, search } = new URL(request.url, "http://git");
  const env = {
    PATH: process.env.PATH, GIT_PROJECT_ROOT: root, GIT_HTTP_EXPORT_ALL: "1", GIT_PROTOCOL: request.headers["git-protocol"],
    REQUEST_METHOD: request.method, PATH_INFO: pathname, QUERY_STRING: search.slice(1), CONTENT_TYPE: request.headers["content-type"],
  };
  const backend = execFile("git", ["http-backend"], { env, encoding: "buffer", maxBuffer: Infinity }, (_error, output) => {
    const end = output.indexOf("\r\n\r\n");
    if (end < 0) return response.writeHead(500).end();
    const { Status: status = "200", ...headers } = Object.fromEntries(output.subarray(0, end).toString().split("\r\n").map((line) => line.split(": ")));
    return response.writeHead(parseInt(status, 10), headers).end(output.subarray(end + 4));
  });
  request.pipe(backend.stdin.on("error", () => {}));
}

/**
 * Serves an empty repository with the branch `main` until the end of the test. With `token`, it is private.
 * `commit` takes contents by path, and returns the first 12 digits of the commit.
 */
export async function startGitServer(t, { token } = {}) {
  const root = mkdtempSync(join(tmpdir(), "swarm-git-")), directory = join(root, "repository");
  const server = createServer((request, response) => {
    const password = Buffer.from(request.headers.authorization?.split(" ")[1] ?? "", "base64").toString().split(":")[1];
    if (token && password !== token) response.writeHead(401, { "WWW-Authenticate": "Basic" }).end();
    else runBackend(root, request, response);
  });
  t.after(() => {
    server.close().closeAllConnections();
    rmSync(root, { recursive: true });
  });
  await once(server.listen(0, TEST_ADDRESS), "listening");
  const git = (...args) => execFileSync("git", ["-c", "user.name=test", "-c", "user.email=test@example.com", ...args], { cwd: directory }).toString().trim();
  mkdirSync(directory);
  git("init", "--quiet", "--initial-branch=main");
  const commit = (files) => {
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(join(directory, name)), { recursive: true });
      writeFileSync(join(directory, name), content, { mode: 0o755 });
    }
    git("add", "--all");
    git("commit", "--quiet", "--allow-empty", "--message=change");
    return git("rev-parse", "--short=12", "HEAD");
  };
  return { url: `http://${TEST_ADDRESS}:${server.address().port}/repository`, git, commit };
}

/** Fills in the form of a repository on the test's server. No registry is asked about its images. */
export async function fillRepository(form, url, { token } = {}) {
  await form.getByLabel("Repository URL").fill(url);
  await form.getByLabel("Allow an unencrypted connection").check();
  if (token) await form.getByLabel("Access token").fill(token);
  await form.getByText("More options").click();
  await form.getByLabel("Use image tags as written").check();
}

/** Returns the files of the test image as a tar archive, for a build `FROM scratch`, which asks no registry. */
export const busyboxArchive = () => execFileSync(new URL("../../scripts/lab/make-image.sh", import.meta.url).pathname, { maxBuffer: Infinity });
