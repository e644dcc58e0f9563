// Responds as soon as it has a request's head: over HTTP/1 on port 80, and over HTTP/2 on port 81. The query string selects the
// status, the response's framing, and what happens to the connection afterwards.
import http2 from "node:http2";
import net from "node:net";

const TEXT = "early response";
/** @param {string} path */
const queryOf = (path) => ({ status: "200", framing: "length", then: "close", ...Object.fromEntries(new URLSearchParams(path.slice(1))) });

net
  .createServer({ noDelay: true }, (socket) => {
    socket.on("error", () => {});
    socket.once("data", (head) => {
      socket.pause();
      const { status, framing, then } = queryOf(head.toString("latin1", 0, 200).split(" ")[1]);
      const rest = {
        length: `Content-Length: ${TEXT.length}\r\n\r\n${TEXT}`,
        chunked: `Transfer-Encoding: chunked\r\n\r\n${TEXT.length.toString(16)}\r\n${TEXT}\r\n0\r\n\r\n`,
        none: `\r\n${TEXT}`,
      }[framing];
      const closeAfter = (ms) => () => setTimeout(() => socket.destroy(), ms);
      const [connection, end] = {
        close: ["close", () => socket.destroy()],
        reset: ["close", () => socket.resetAndDestroy()],
        linger: ["close", () => socket.end().resume()],
        "close-unannounced": ["keep-alive", closeAfter(50)],
        "stop-reading": ["keep-alive", closeAfter(60_000)],
      }[then];
      socket.write(`HTTP/1.1 ${status} Early\r\nConnection: ${connection}\r\n${rest}`, end);
    });
  })
  .listen(80);

http2
  .createServer()
  .on("stream", (stream, headers) => {
    const { status, framing } = queryOf(headers[":path"]);
    stream.on("error", () => {});
    stream.respond({ ":status": status, ...(framing === "length" && { "content-length": TEXT.length }) });
    stream.end(TEXT);
  })
  .listen(81);
