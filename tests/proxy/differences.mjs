// The deliberate differences from Traefik. Each key is a row of the table in docs/network/traefik.md.
// The reasons are in src/nodes/reverse_proxy/server/headers.rs.
import { valueOf } from "./client.mjs";

/**
 * @typedef {object} Difference
 * @property {"task" | "auth" | "page" | "client"} receiver
 * @property {string} name a header in lower case, or another part of the message, such as `:status`
 * @property {string | undefined} ours
 * @property {string | undefined} traefik
 * @property {import("./headers.mjs").Case} sent
 * @property {Record<string, import("./client.mjs").Header[]>} seen what each receiver got from the built-in proxy
 */

/** @param {import("./headers.mjs").Case} sent */
function usedHttps({ trusted, headers, secure }) {
  const forwarded = trusted && valueOf(headers, "x-forwarded-proto");
  return forwarded ? forwarded !== "http" : secure;
}

/** @type {Record<string, (difference: Difference) => boolean>} */
export const DIFFERENCES = {
  "`X-Forwarded-Proto` of a WebSocket": ({ name, ours, traefik, sent }) =>
    sent.websocket && name === "x-forwarded-proto" && ours === traefik?.replace("ws", "http"),
  "Forged forwarding headers": ({ name, ours, traefik, sent }) => {
    if (name === "x-replaced-path") return traefik === `${valueOf(sent.headers, name)}\n${ours}`;
    const untrusted = sent.trusted ? [] : ["forwarded", "x-scheme", "x-forwarded-scheme", "x-forwarded-user"];
    return ours === undefined && ["proxy", "x_forwarded_for", ...untrusted].includes(name);
  },
  "`Accept-Encoding`, `Cache-Control`": ({ receiver, name, ours, sent }) =>
    receiver !== "client" && ["accept-encoding", "cache-control"].includes(name) && ours === valueOf(sent.headers, name),
  "Several `Cookie` headers": ({ name, ours, traefik }) => name === "cookie" && ours === traefik?.replaceAll("\n", "; "),
  "Hop-by-hop headers": ({ name, ours, sent }) =>
    name === "te" ? ours === "trailers" && valueOf(sent.headers, name)?.endsWith(ours) : !ours && /^(x-hop|proxy-connection)$/.test(name),
  "The scheme behind a trusted proxy": ({ name, ours, traefik, sent }) => {
    if (usedHttps(sent) === sent.secure) return false;
    if (name === "strict-transport-security") return Boolean(ours?.startsWith("max-age=600")) === usedHttps(sent);
    if (name === "x-forwarded-port") return ours === "80" && traefik === "443" && !usedHttps(sent) && !sent.host.includes(":");
    return false;
  },
  "`redirectscheme`": ({ sent, seen }) => sent.route === "scheme" && usedHttps(sent) && /:80/.test(sent.host) && "task" in seen,
  "`Location` of a redirect": ({ name, ours, traefik, sent, seen }) => {
    if (name !== "location" || seen.task || !traefik) return false;
    const scheme = sent.route === "scheme" || usedHttps(sent) ? "https" : "http";
    return ours === new URL(traefik.replace(/^\w+/, scheme)).href;
  },
  "Redirect of `HEAD`": ({ name, ours, traefik, sent }) =>
    sent.method === "HEAD" && name === ":status" && ["301 308", "302 307"].includes(`${ours} ${traefik}`),
  "Response to a WebSocket handshake": ({ receiver, name, traefik, sent, seen }) =>
    receiver === "client" &&
    valueOf(seen.client, ":status") === "101" &&
    traefik === undefined &&
    (name === "date" || ["custom", "secure", "cors", "anyorigin", "wildcards", "auth", "compress"].includes(sent.route)),
  "`Content-Type` of a 304": ({ name, ours, sent, seen }) =>
    name === "content-type" && valueOf(seen.client, ":status") === "304" && valueOf(sent.headers, "x-response").includes(ours),
  "`compress`": ({ receiver, name, ours, traefik, sent, seen }) => {
    if (sent.route !== "compress" || receiver !== "client") return false;
    if (name === "vary") return ours === ["Accept-Encoding", ...(traefik ? [traefik] : [])].join();
    if (valueOf(seen.client, "content-encoding")) {
      const expected = { etag: 'W/"1"', "accept-ranges": undefined, "content-encoding": "gzip" };
      return name in expected && ours === expected[name] && /gzip/.test(valueOf(sent.headers, "accept-encoding"));
    }
    const isText = /text|json/.test(valueOf(seen.client, "content-type"));
    return !isText && ["content-encoding", "content-length", "accept-ranges"].includes(name);
  },
  CORS: ({ name, ours, traefik, sent, seen }) =>
    sent.route === "wildcards"
      ? ours === "*" && /-(allow-origin|expose-headers)$/.test(name)
      : sent.route === "cors" && !seen.task && name === "vary" && ours === "Origin" && !traefik,
  "`errors`": ({ receiver, name, ours, seen }) =>
    receiver === "page" && (name === "x-forwarded-for" ? ours === valueOf(seen.task, name) : !ours && /^(range|if-none-match)$/.test(name)),
  "The proxy's own responses": ({ receiver, name, ours, traefik, sent, seen }) => {
    if (receiver !== "client" || seen.task || sent.route === "auth") return false;
    if (name === "www-authenticate") return ours === `${traefik}, charset="UTF-8"`;
    return [":body", "content-length", "content-type", "cache-control", "x-content-type-options", "x-retry-in"].includes(name);
  },
  Framing: ({ receiver, name, sent, seen }) => {
    const isStreamed = !valueOf(sent.headers, "x-response").includes("Content-Length") || valueOf(seen.client, "content-encoding");
    const framing = ["content-length", "transfer-encoding", ...(sent.version === "1.0" ? ["connection"] : [])];
    return receiver === "client" && Boolean(isStreamed) && framing.includes(name);
  },
  "Spelling of `Sec-WebSocket-…`": ({ name, ours, traefik }) => name === ":spelling" && ours === traefik.replace("WebSocket", "Websocket"),
};
