// Records the requests that it receives. A request's `X-Case` names its record, which `/seen/CASE` returns, and `X-Response` has
// the response's head and body as JSON, which are written unchanged.
import http from "node:http";

/** @type {Map<string, Record<string, import("./client.mjs").Header[]>>} */
const records = new Map();

/**
 * @param {http.IncomingMessage} request
 * @param {string} body
 * @returns {string} the response
 */
function respond(request, body) {
  const complete = (head, text) => `HTTP/1.1 ${head}\r\nConnection: close\r\nContent-Length: ${text.length}\r\n\r\n${text}`;
  const [, first, second] = request.url.split("/");
  if (first === "seen") return complete("200 OK", JSON.stringify(records.get(second) ?? {}));
  const role = { verify: "auth", page: "page" }[first] ?? "task";
  const headers = request.rawHeaders.flatMap((name, at, all) => (at % 2 ? [] : [[name, all[at + 1]]]));
  headers.push([":request", `${request.method} ${request.url} HTTP/${request.httpVersion}`], [":body", body]);
  records.set(request.headers["x-case"], { ...records.get(request.headers["x-case"]), [role]: headers });
  if (role === "page") return complete("200 OK\r\nContent-Type: text/html", "sorry");
  if (role === "auth") {
    const verdict = request.headers.authorization ? "200 OK\r\nRemote-User: user" : "302 Found\r\nLocation: https://login.test/";
    return complete(`${verdict}\r\nSet-Cookie: session=1\r\nSet-Cookie: other=1`, "");
  }
  const [head, text] = JSON.parse(request.headers["x-response"] ?? '["HTTP/1.0 200 OK", ""]');
  return `${head}\r\n\r\n${request.method === "HEAD" ? "" : text}`;
}

http
  .createServer((request) => {
    let body = "";
    request.on("data", (chunk) => (body += chunk)).on("end", () => request.socket.end(respond(request, body)));
  })
  .on("upgrade", (request, socket) => socket.on("error", () => {}).end(respond(request, "")))
  .listen(80);
